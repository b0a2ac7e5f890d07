// Gives syscall and x/sys/unix the constants, types and functions of Linux, from their own files for Linux.
//
// All their system calls end in `dispatch`, in std/syscall/dhow_calls.go.

package main

import (
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

const unixPackage = "golang.org/x/sys/unix"

// linuxErrorBase is added to the numbers of the errors that WASI lacks. std/syscall/dhow_merged.go has the same constant.
const linuxErrorBase = 256

var (
	linuxError = regexp.MustCompile(`\t(E\w+) += (syscall\.)?Errno\((0x\w+)\)`)
	// wasiErrors maps Linux's error numbers to the names of WASI's.
	wasiErrors = map[string]string{}
)

// extendSyscall merges the files for Linux into package syscall, so that all packages share its types.
//
// If a name is declared twice, Dhow's own files have priority. WASI keeps its errors, whose numbers come from the node,
// and the functions that it implements. Linux provides the rest. The other declaration gets a prefix.
func extendSyscall(directory string) {
	var wasi, linux []*source
	taken := set{"init": true}
	for _, file := range files(home + "/std/syscall") {
		maps.Copy(taken, names(load(file)))
	}
	onlyWASI, onlyLinux := differingFiles(directory, linuxContext())
	for _, path := range onlyWASI {
		wasi = append(wasi, parse(path, overlaid(path)))
	}
	inWASI := names(wasi...)
	for _, match := range linuxError.FindAllStringSubmatch(overlaid(directory+"/zerrors_linux_"+linuxArch+".go"), -1) {
		if inWASI[match[1]] {
			wasiErrors[match[3]] = match[1]
		}
	}
	detach := strings.NewReplacer(
		`"internal/runtime/syscall/linux"`, "", "linux.Syscall6(", "kernel(",
		// These names mean something else in the files for WASI.
		" openat(", " linuxOpenat(",
		"var errors =", "var linuxErrors =", "len(errors)", "len(linuxErrors)", " errors[", " linuxErrors[",
	)
	for _, path := range onlyLinux {
		linux = append(linux, withoutKernel(path, detach.Replace(overlaid(path))))
	}

	inLinux, own := names(linux...), maps.Clone(taken)
	delete(own, "init")
	unimplemented := regexp.MustCompile(`^\{\s*return .*ENOSYS\s*\}$`)
	for _, file := range wasi {
		replaced := maps.Clone(own)
		for _, d := range file.declarations() {
			f := d.function
			isImplemented := f != nil && f.Recv == nil && (f.Body == nil || !unimplemented.MatchString(file.textOf(f.Body)))
			if isImplemented || strings.HasPrefix(d.name, "E") && f == nil {
				taken[d.name] = true
			} else if inLinux[d.name] {
				replaced[d.name] = true
			}
		}
		file.rename(replaced, "wasi_")
		replaceFile(file.path, file.edited())
	}
	for _, file := range linux {
		file.rename(taken, "linux_")
		file.enable(directory)
	}
}

// extendUnix enables the files for Linux of x/sys/unix, which is empty for WASI.
func extendUnix(p listed) {
	directory, own := editable(p), home+"/packages/unix/dhow.go"
	taken := names(load(own))
	overlay[directory+"/dhow.go"] = own
	onlyWASI, onlyLinux := differingFiles(p.Dir, linuxContext())
	for _, path := range onlyWASI {
		overlay[filepath.Join(directory, filepath.Base(path))] = ""
	}
	namedError := regexp.MustCompile(`\{\d+, "(E\w+)"`)
	for _, path := range onlyLinux {
		file := withoutKernel(path, namedError.ReplaceAllString(overlaid(path), `{$1, "$1"`))
		file.rename(taken, "linux_")
		for _, d := range file.declarations() {
			if d.function != nil && d.function.Body == nil {
				file.insertions[d.function.End()] = fmt.Sprintf(" { panic(%q) }", d.name+" needs a Linux kernel")
			}
		}
		file.pinArguments()
		file.enable(directory)
	}
}

// withoutKernel parses a file, with WASI's error numbers and without its directives for Linux's runtime.
func withoutKernel(path, text string) *source {
	if strings.HasPrefix(filepath.Base(path), "zerrors") {
		text = linuxError.ReplaceAllStringFunc(text, func(line string) string {
			match := linuxError.FindStringSubmatch(line)
			if name, isKnown := wasiErrors[match[3]]; isKnown {
				return fmt.Sprintf("\t%s = %s%s", match[1], match[2], name)
			}
			return fmt.Sprintf("\t%s = %sErrno(%d)", match[1], match[2], linuxErrorBase+must(strconv.ParseInt(match[3], 0, 0)))
		})
	}
	for _, directive := range []string{"linkname", "noescape", "nosplit", "uintptrkeepalive"} {
		text = strings.ReplaceAll(text, "\n//go:"+directive, "\n// ")
	}
	return parse(path, text)
}

// pinArguments keeps the pointers valid that a wrapper of a system call takes as numbers. Unlike a kernel, `dispatch`
// runs on the goroutine's stack, which moves when it grows.
func (s *source) pinArguments() {
	for _, d := range s.declarations() {
		f := d.function
		if f != nil && f.Body != nil && strings.Contains(s.textOf(f.Type.Params), " uintptr") && strings.Contains(s.textOf(f.Body), "Syscall") {
			line := strings.Count(s.text[:f.Pos()], "\n") + 1
			s.insertions[f.Pos()] = fmt.Sprintf("\n//go:uintptrescapes\n//line %s:%d:1\n", s.path, line)
		}
	}
}
