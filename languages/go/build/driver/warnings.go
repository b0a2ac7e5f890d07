// Warns about the packages that compile, but silently do less than on Linux.

package main

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
)

// pitfalls has the libraries that only an edit of their own code could repair, by import path.
var pitfalls = map[string]string{
	"github.com/prometheus/client_golang/prometheus": "exports no process_* metrics, because a Pod has no /proc. " +
		"Use the node's container_* metrics for processor time and memory",
}

// warn reports what the packages lack. Those in `adapted` have their files for Linux.
func warn(packages []listed, adapted map[string]listed) {
	found := map[string]string{}
	for _, p := range packages {
		if text, isKnown := pitfalls[p.ImportPath]; isKnown {
			found[p.ImportPath] = text
		}
		if m := p.Module; m != nil && drivers[m.Path] != "" && m.Replace != nil && m.Replace.Path != m.Path {
			found[m.Path] = "is Dhow's own driver, and not its replacement " + m.Replace.Path + " from go.mod or go.work"
		}
		if p.Module == nil || len(p.IgnoredGoFiles) == 0 || drivers[p.Module.Path] != "" || p.ImportPath == unixPackage {
			continue
		}
		v := variantOf(p)
		_, isAdapted := adapted[p.ImportPath]
		if file := v.skippedLock(); file != "" && !p.Module.Main {
			found[p.ImportPath] = "locks files on Linux, but not in its " + file + " for wasip1"
		} else if isAdapted {
			continue
		} else if v.addsLocks() {
			found[p.ImportPath] = "locks files on Linux, but not in a handler"
		} else if file := v.skippedInit(); file != "" {
			found[p.ImportPath] = "does not run the `init` of " + file + ", which is only for Linux"
		}
	}
	for _, path := range slices.Sorted(maps.Keys(found)) {
		fmt.Fprintf(os.Stderr, "warning: %s %s\n", path, found[path])
	}
}

// skippedLock returns a file for wasip1 that does not lock, although it takes the place of one that does.
func (v variant) skippedLock() string {
	locking := names(filter(v.refused, (*source).locks)...)
	for _, file := range v.kept {
		if file.conflicts(locking) && !file.locks() {
			return filepath.Base(file.path)
		}
	}
	return ""
}

// skippedInit returns a file for Linux with an `init`, if the package has no fallback in its place. The compiler
// misses nothing then.
func (v variant) skippedInit() string {
	hasInit := func(file *source) bool { return file.declaresAny([]string{"init"}) }
	fallbacks := slices.Concat(v.removed, v.kept)
	if slices.ContainsFunc(fallbacks, hasInit) {
		return ""
	}
	// A file for one processor only makes the package faster.
	anyProcessor := linuxContext()
	anyProcessor.GOARCH = "riscv64"
	for _, file := range filter(v.added, hasInit) {
		directory, name := filepath.Split(file.path)
		if matches, _ := anyProcessor.MatchFile(directory, name); matches && !file.conflicts(names(fallbacks...)) {
			return name
		}
	}
	return ""
}
