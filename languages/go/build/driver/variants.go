// Compares a package's files for WASI with those for Linux.

package main

import (
	"go/ast"
	"go/build"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// linuxArch has the word size and byte order of Go's WebAssembly, few system calls, and support in most libraries.
const linuxArch = "arm64"

// buildTags are those of the flag -tags.
var buildTags []string

// variant is what changes when a package is compiled as for Linux.
type variant struct{ removed, added []*source }

func tagsIn(flags []string) (tags []string) {
	for i, flag := range flags {
		if name, value, hasValue := strings.Cut(flag, "="); name == "-tags" || name == "--tags" {
			if !hasValue && i+1 < len(flags) {
				value = flags[i+1]
			}
			tags = strings.Fields(strings.ReplaceAll(value, ",", " "))
		}
	}
	return tags
}

func linuxContext() build.Context {
	context := build.Default
	context.GOOS, context.GOARCH, context.CgoEnabled, context.BuildTags = "linux", linuxArch, false, buildTags
	return context
}

// matching returns the paths of a package's files with an extension that Go selects in a context.
func matching(context build.Context, directory, extension string) (paths []string) {
	entries, _ := os.ReadDir(directory) // The directory may exist only in the overlay.
	for _, entry := range entries {
		if name := entry.Name(); strings.HasSuffix(name, extension) && !strings.HasSuffix(name, "_test.go") {
			if matches, _ := context.MatchFile(directory, name); matches {
				paths = append(paths, filepath.Join(directory, name))
			}
		}
	}
	return paths
}

func differingFiles(directory string, context build.Context) (onlyWASI, onlyLinux []string) {
	onlyLinux = matching(context, directory, ".go")
	context.GOOS, context.GOARCH = "wasip1", "wasm"
	for _, path := range matching(context, directory, ".go") {
		if i := slices.Index(onlyLinux, path); i >= 0 {
			onlyLinux = slices.Delete(onlyLinux, i, i+1)
		} else {
			onlyWASI = append(onlyWASI, path)
		}
	}
	return onlyWASI, onlyLinux
}

// linuxVariant selects the files for Linux, except where the author has decided about wasip1 by name.
func linuxVariant(directory string) (v variant) {
	context := linuxContext()
	if len(matching(context, directory, ".s")) > 0 {
		context.GOARCH = "wasm"
	}
	onlyWASI, onlyLinux := differingFiles(directory, context)
	var kept []*source
	for _, path := range onlyWASI {
		if file := load(path); file.namesWASI() {
			kept = append(kept, file)
		} else {
			v.removed = append(v.removed, file)
		}
	}
	taken := names(kept...)
	for _, path := range onlyLinux {
		file := load(path)
		conflicts := slices.ContainsFunc(file.declarations(), func(d declaration) bool { return taken[d.name] })
		if !conflicts && !file.namesWASI() && !file.imports("C") {
			v.added = append(v.added, file)
		}
	}
	return v
}

func (s *source) namesWASI() bool {
	return strings.Contains(filepath.Base(s.path)+constraintLine.FindString(s.header()), "wasip1") ||
		strings.Contains(s.text, "\n//go:wasm")
}

// improvesOnStubs reports whether a package compiles for WASI only by leaving out something that a Pod has: serial ports
// or the signal to stop. Other fallbacks stay, because they work where the code for Linux would get ENOSYS.
func (v variant) improvesOnStubs() bool {
	isUseful := slices.ContainsFunc(v.added, func(file *source) bool {
		return baudRate.MatchString(file.text) || file.imports("os/signal") && strings.Contains(file.text, ".SIGTERM")
	})
	if !isUseful || len(v.removed) == 0 {
		return false
	}
	provided := names(v.added...)
	for _, file := range v.removed {
		for _, d := range file.declarations() {
			if f := d.function; f != nil && (!isStub(f) || f.Recv == nil && !provided[d.name]) {
				return false
			}
		}
	}
	return true
}

// skippedLock returns a function that succeeds without doing anything, where the file for Linux locks or syncs.
func (v variant) skippedLock() string {
	locking := names(slices.DeleteFunc(slices.Clone(v.added), func(file *source) bool { return !lockOrSync.MatchString(file.text) })...)
	for _, file := range v.removed {
		for _, d := range file.declarations() {
			if f := d.function; locking[d.name] && f != nil && f.Body != nil && isStub(f) && success.MatchString(file.textOf(f.Body)) {
				return d.name
			}
		}
	}
	return ""
}

var (
	baudRate   = regexp.MustCompile(`\.(B9600|BOTHER)\b`)
	lockOrSync = regexp.MustCompile(`\b(syscall|unix)\.(Flock|FcntlFlock|Fsync|Fdatasync)\(`)
	success    = regexp.MustCompile(`(?m)(\breturn (.*, )?nil\s*(//|\}|$)|\A\{\s*\})`)
)

// isStub reports whether a function calls nothing, except to fail.
func isStub(function *ast.FuncDecl) bool {
	for node := range ast.Preorder(function) {
		if call, isCall := node.(*ast.CallExpr); isCall {
			name := ""
			for part := range ast.Preorder(call.Fun) {
				if identifier, isName := part.(*ast.Ident); isName {
					name += "." + identifier.Name
				}
			}
			if name != ".errors.New" && name != ".fmt.Errorf" && name != ".panic" {
				return false
			}
		}
	}
	return true
}

func (v variant) apply(p listed) {
	for _, file := range v.removed {
		overlay[filepath.Join(editable(p), filepath.Base(file.path))] = ""
	}
	for _, file := range v.added {
		file.pinArguments()
		file.enable(editable(p))
	}
}

// cgoFiles returns the files for Linux that a package has only with cgo.
func cgoFiles(directory string) (found []*source) {
	context := linuxContext()
	without := matching(context, directory, ".go")
	context.CgoEnabled = true
	for _, path := range matching(context, directory, ".go") {
		if file := load(path); file.imports("C") || !slices.Contains(without, path) {
			found = append(found, file)
		}
	}
	return found
}
