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
type variant struct {
	removed, added []*source
	// kept has the files that name wasip1, and refused the files for Linux that give way to them or exclude wasip1.
	kept, refused []*source
}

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
	for _, path := range onlyWASI {
		if file := load(path); file.namesWASI() {
			v.kept = append(v.kept, file)
		} else {
			v.removed = append(v.removed, file)
		}
	}
	taken := names(v.kept...)
	for _, path := range onlyLinux {
		switch file := load(path); {
		case file.imports("C"):
		case file.conflicts(taken) || file.namesWASI():
			v.refused = append(v.refused, file)
		default:
			v.added = append(v.added, file)
		}
	}
	return v
}

// variantOf respects all of the project's own files for wasip1, but not a library's stand-ins for locks.
func variantOf(p listed) variant {
	if p.Module.Main {
		return linuxVariant(p.Dir)
	}
	return linuxVariant(p.Dir).withLocks()
}

// withLocks overrules a library's files for wasip1 that only stand in for files that lock. They were written for runtimes
// without locks, and often report one that they do not hold.
func (v variant) withLocks() variant {
	locking := filter(v.refused, (*source).locks)
	provided := names(locking...)
	isStandIn := func(file *source) bool {
		hasOwnName := slices.ContainsFunc(file.declarations(), func(d declaration) bool { return !provided[d.name] })
		return file.conflicts(provided) && !hasOwnName && !file.locks() && !file.callsHost()
	}
	standIns := filter(v.kept, isStandIn)
	kept := slices.DeleteFunc(slices.Clone(v.kept), isStandIn)
	taken := names(kept...)
	if len(standIns) == 0 || slices.ContainsFunc(locking, func(file *source) bool { return file.conflicts(taken) }) {
		return v
	}
	refused := slices.DeleteFunc(slices.Clone(v.refused), (*source).locks)
	return variant{slices.Concat(v.removed, standIns), slices.Concat(v.added, locking), kept, refused}
}

func filter(files []*source, keeps func(*source) bool) []*source {
	return slices.DeleteFunc(slices.Clone(files), func(file *source) bool { return !keeps(file) })
}

func (s *source) conflicts(taken set) bool {
	return slices.ContainsFunc(s.declarations(), func(d declaration) bool { return taken[d.name] })
}

func (s *source) namesWASI() bool {
	return strings.Contains(filepath.Base(s.path)+constraintLine.FindString(s.header()), "wasip1") || s.callsHost()
}

func (s *source) callsHost() bool {
	return strings.Contains(s.text, "\n//go:wasm")
}

func (s *source) locks() bool {
	return lockCall.MatchString(s.text)
}

// isNeeded reports whether a package that compiles for WASI lacks something that its files for Linux have in a Pod.
// Other fallbacks stay, because they work where the code for Linux would get ENOSYS.
func (v variant) isNeeded() bool {
	return v.addsLocks() || v.addsSync() || v.improvesOnStubs()
}

// addsLocks reports whether only the files for Linux lock. No fallback is trusted, because one that opens a file and
// returns looks like one that works.
func (v variant) addsLocks() bool {
	takesOver := func(file *source) bool { return len(v.removed) > 0 || file.declaresAny([]string{"init"}) }
	return slices.ContainsFunc(filter(v.added, (*source).locks), takesOver) && !slices.ContainsFunc(v.removed, (*source).locks)
}

// improvesOnStubs reports whether a package only has stubs for serial ports, file watches or the signal to stop.
func (v variant) improvesOnStubs() bool {
	isUseful := slices.ContainsFunc(v.added, func(file *source) bool {
		return portOrWatch.MatchString(file.text) || file.imports("os/signal") && strings.Contains(file.text, ".SIGTERM")
	})
	if !isUseful || len(v.removed) == 0 {
		return false
	}
	provided := names(v.added...)
	stubs := names(v.removed...)
	for _, file := range v.removed {
		for _, d := range file.declarations() {
			if f := d.function; f != nil && (!isStub(f, stubs) || f.Recv == nil && !provided[d.name]) {
				return false
			}
		}
	}
	return true
}

// addsSync reports whether a function succeeds without doing anything, where the file for Linux syncs.
func (v variant) addsSync() bool {
	syncing := names(filter(v.added, func(file *source) bool { return syncCall.MatchString(file.text) })...)
	for _, file := range v.removed {
		for _, d := range file.declarations() {
			if f := d.function; syncing[d.name] && f != nil && f.Body != nil && isStub(f, nil) && success.MatchString(file.textOf(f.Body)) {
				return true
			}
		}
	}
	return false
}

var (
	portOrWatch = regexp.MustCompile(`\.(B9600|BOTHER|InotifyInit1?)\b`)
	lockCall    = regexp.MustCompile(`\b(syscall|unix)\.(Flock|FcntlFlock|SYS_FLOCK|F_(OFD_)?SETLKW?)\b`)
	syncCall    = regexp.MustCompile(`\b(syscall|unix)\.(Fsync|Fdatasync)\(`)
	success     = regexp.MustCompile(`(?m)(\breturn (.*, )?nil\s*(//|\}|$)|\A\{\s*\})`)
)

// isStub reports whether a function calls nothing but other stubs, except to fail.
func isStub(function *ast.FuncDecl, stubs set) bool {
	for node := range ast.Preorder(function) {
		if call, isCall := node.(*ast.CallExpr); isCall {
			name := ""
			for part := range ast.Preorder(call.Fun) {
				if identifier, isName := part.(*ast.Ident); isName {
					name += "." + identifier.Name
				}
			}
			if name != ".errors.New" && name != ".fmt.Errorf" && name != ".panic" && !stubs[strings.TrimPrefix(name, ".")] {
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
