// Adapts the program's modules: one that does not compile for WASI is compiled as for Linux.

package main

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const planFile = home + "/plan.json"

// drivers maps the SQLite drivers that cannot be built for WebAssembly to their replacements below packages/.
var drivers = map[string]string{
	"github.com/glebarez/go-sqlite": "modernc",
	"github.com/mattn/go-sqlite3":   "mattn",
	"modernc.org/sqlite":            "modernc",
}

// plan is what a build has found out about its modules. The next build starts from it, and so needs only one attempt.
type plan struct {
	// Key is the digest of all that selects the dependencies and their files.
	Key string
	// Linux has the paths of the modules that are compiled as for Linux.
	Linux set
	// Adapted has the packages with an overlay, by import path.
	Adapted map[string]listed
}

// originals maps the stand-ins of modules in the module cache to those modules.
var originals = map[string]*module{}

// resumePlan applies the last build's plan, if it still holds.
func resumePlan(arguments []string) *plan {
	digest := sha256.New()
	fmt.Fprintln(digest, env, arguments)
	inputs := append(files(home+"/driver"), env.GOWORK)
	for _, file := range append(strings.Split(string(output("list", "-m", "-f={{.GoMod}}")), "\n"), env.GOWORK) {
		inputs = append(inputs, file, filepath.Dir(file)+"/vendor/modules.txt")
	}
	for _, file := range inputs {
		text, _ := os.ReadFile(file) // Most are optional.
		digest.Write(text)
	}
	next := &plan{fmt.Sprintf("%x", digest.Sum(nil)), set{}, map[string]listed{}}
	var last plan
	if text, err := os.ReadFile(planFile); err == nil && json.Unmarshal(text, &last) == nil && last.Key == next.Key {
		for _, p := range last.Adapted {
			// The project's own code may have changed, and the module cache may have been emptied.
			if _, err := os.Stat(p.Dir); err == nil && cmp.Or(p.Module.Replace, p.Module).Version != "" {
				next.Linux[p.Module.Path] = last.Linux[p.Module.Path]
				next.adapt(p)
			}
		}
	}
	return next
}

func (plan *plan) save() {
	check(os.WriteFile(planFile, must(json.Marshal(plan)), 0o666))
}

// settle adapts packages until their new files import no more that need it, and returns all packages of a program.
func (plan *plan) settle(flags []string, program string) []listed {
	for {
		packages, before := list(withOverlay(flags), "-deps", program), len(plan.Adapted)
		for i := range packages {
			p := &packages[i]
			if p.Module != nil && originals[p.Module.Dir] != nil {
				p.Dir = originals[p.Module.Dir].Dir + strings.TrimPrefix(p.Dir, p.Module.Dir)
				p.Module = originals[p.Module.Dir]
			}
		}
		// What only the original drivers import is not part of the program.
		for _, isDriver := range []bool{true, false} {
			for _, p := range packages {
				if p.Module != nil && (drivers[p.Module.Path] != "") == isDriver {
					plan.adapt(p)
				}
			}
			if len(plan.Adapted) > before {
				break
			}
		}
		if len(plan.Adapted) == before {
			return packages
		}
	}
}

func (plan *plan) adapt(p listed) {
	if _, isDone := plan.Adapted[p.ImportPath]; isDone {
		return
	}
	switch {
	case drivers[p.Module.Path] != "":
		replaceDriver(p)
	case p.ImportPath == unixPackage:
		extendUnix(p)
	case len(p.IgnoredGoFiles) == 0:
		return
	default:
		v := variantOf(p)
		if !plan.Linux[p.Module.Path] && !v.isNeeded() {
			return
		}
		v.apply(p)
	}
	plan.Adapted[p.ImportPath] = p
}

// extend selects Linux for the modules that lack something without it. It reports whether there were any.
func (plan *plan) extend(messages string, packages []listed) (isExtended bool) {
	for _, p := range culprits(messages, packages, func(directory string) []*source { return linuxVariant(directory).added }) {
		if _, isDone := plan.Adapted[p.ImportPath]; !isDone && !plan.Linux[p.Module.Path] {
			plan.Linux[p.Module.Path], isExtended = true, true
		}
	}
	return isExtended
}

// replaceDriver makes a SQLite driver use the node's SQLite.
func replaceDriver(p listed) {
	directory := strings.TrimSuffix(editable(p), strings.TrimPrefix(p.ImportPath, p.Module.Path))
	for _, file := range files(directory) {
		if filepath.Base(file) != "go.mod" {
			overlay[file] = ""
		}
	}
	add(home+"/packages/"+drivers[p.Module.Path], directory)
}

// editable returns the directory in which a package takes an overlay. Go refuses one in the module cache, so such a
// module is replaced with a stand-in, in a copy of go.work or go.mod.
func editable(p listed) string {
	if !isBelow(p.Dir, env.GOMODCACHE) {
		return p.Dir
	}
	m := p.Module
	name := m.Path + "@" + m.Version
	directory := must(filepath.Abs(filepath.Join(generated, m.Path+"-"+m.Version)))
	if originals[directory] == nil {
		originals[directory] = m
		if drivers[m.Path] != "" {
			check(os.MkdirAll(directory, 0o777))
		} else {
			link(m.Path+"-"+m.Version, m.Dir)
		}
		// An old module has no such file of its own.
		overlay[directory+"/go.mod"] = m.GoMod
		kind, file := "work", env.GOWORK
		if slices.Contains([]string{"", "off"}, file) {
			kind, file = "mod", env.GOMOD
		}
		replaceFile(file, overlaid(file))
		output(kind, "edit", "-replace", name+"=./"+must(filepath.Rel(filepath.Dir(file), directory)), overlay[file])
	}
	return directory + strings.TrimPrefix(p.Dir, m.Dir)
}
