// The build driver, which ../build.go runs with a supported toolchain. Its arguments are flags of `go build`.
//
// In WebAssembly, Go's standard library only simulates a network and signals. This program gives `go build` an overlay
// that adds the files below std/ to the toolchain's packages, and edits copies of a few of their files to make room.
// It changes neither the toolchain nor the project.
package main

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

const (
	home      = ".dhow/go"
	generated = home + "/generated"
	image     = ".dhow/image"
)

var (
	env       struct{ GOVERSION, GOROOT, GOMODCACHE, GOMOD, GOWORK, GOFLAGS string }
	goCommand = "go"
	// overlay maps the path that Go reads to the file with its contents. An empty value hides a file.
	overlay = map[string]string{}
)

// listed is a package in the output of `go list`.
type listed struct {
	ImportPath, Name, Dir   string
	IgnoredGoFiles, Imports []string
	Module                  *module
	Error                   *struct{ Err string }
}

type module struct {
	Path, Version, Dir, GoMod string
	Main                      bool
	Replace                   *module
}

func main() {
	var settings struct {
		Entry             string
		Commands, Include []string
	}
	check(json.Unmarshal(must(os.ReadFile(home+"/settings.json")), &settings))
	check(os.RemoveAll(image))
	check(os.RemoveAll(generated))
	check(os.Setenv("GOOS", "wasip1"))
	check(os.Setenv("GOARCH", "wasm"))
	check(os.Setenv("CGO_ENABLED", "0"))

	check(json.Unmarshal(output("env", "-json"), &env))
	root := env.GOROOT
	if isBelow(root, env.GOMODCACHE) {
		// Go has downloaded this toolchain.
		root = link("toolchain", root)
		check(os.Setenv("GOROOT", root))
		check(os.Setenv("GOTOOLCHAIN", "local"))
		goCommand = root + "/bin/go"
	}

	flags := os.Args[1:]
	buildTags = tagsIn(append(strings.Fields(env.GOFLAGS), flags...))
	entry := findProgram(flags, settings.Entry, "set `entry` under `[app]` in dhow.toml, such as \"./cmd/server\"")
	programs, outputs := []string{settings.Entry}, []string{"app.wasm"}
	for _, command := range settings.Commands {
		p := findProgram(flags, command, "list main packages in `commands` under `[app]` in dhow.toml, such as \"./cmd/probe\"")
		file := "bin/" + programName(p) + ".wasm"
		if i := slices.Index(outputs, file); i >= 0 {
			fail("`%s` and `%s` would both be /%s\nhint: remove one from `commands` under `[app]` in dhow.toml", programs[i], command, file)
		}
		programs, outputs = append(programs, command), append(outputs, file)
	}
	hideExcluded(flags, programs)
	if !strings.Contains(strings.Join(flags, " "), "c-shared") {
		add(home+"/std", root+"/src")
		patch(root + "/src")
		extendSyscall(root + "/src/syscall")
		buildPrograms(flags, programs, outputs)
	} else if len(settings.Commands) > 0 {
		fail("a handler's image has no further programs\nhint: remove `commands` under `[app]` in dhow.toml")
	} else {
		// A handler has no sockets. Its file's name sorts last, so that it is initialized after the program's own.
		add(home+"/std/dhow/wasmhttp", root+"/src/dhow/wasmhttp")
		overlay[entry.Dir+"/zz_dhow.go"] = home + "/handler.go"
		packages := list(withOverlay(flags), "-deps", settings.Entry)
		if messages, isBuilt := compile(flags, settings.Entry, "app.wasm"); !isBuilt {
			giveUp(messages, packages)
		}
		warn(packages, nil)
	}
	if len(settings.Include) > 0 {
		include()
	}
}

// findProgram returns the main package that a setting names.
func findProgram(flags []string, pattern, hint string) listed {
	found := list(flags, "-find", "--", pattern)
	if len(found) == 1 {
		p := found[0]
		isMain := func(file *source) bool { return file.syntax.Name.Name == "main" }
		if p.Name == "main" || p.isExcluded() && slices.ContainsFunc(append(linuxVariant(p.Dir).added, cgoFiles(p.Dir)...), isMain) {
			return p
		} else if p.Error != nil {
			fmt.Fprintln(os.Stderr, p.Error.Err)
		}
	}
	fail("`%s` is not one main package\nhint: %s", pattern, hint)
	return listed{}
}

// programName returns the name of a main package without a major version, like `go build`.
func programName(p listed) string {
	if p.ImportPath == "command-line-arguments" {
		return filepath.Base(p.Dir)
	}
	return path.Base(regexp.MustCompile(`/v([2-9]|[1-9]\d+)$`).ReplaceAllString(p.ImportPath, ""))
}

// buildPrograms repeats a failed build as long as that shows more modules that need their files for Linux.
func buildPrograms(flags, programs, outputs []string) {
	plan := resumePlan(slices.Concat(flags, programs))
	built := make([][]listed, len(programs))
	for i := 0; i < len(programs); {
		packages := plan.settle(flags, programs[i])
		if messages, isBuilt := compile(flags, programs[i], outputs[i]); isBuilt {
			built[i] = packages
			i++
		} else if plan.extend(messages, packages) {
			i = 0 // All programs get the same variant of a module.
		} else {
			giveUp(messages, packages)
		}
	}
	warn(slices.Concat(built...), plan.Adapted)
	plan.save()
}

func compile(flags []string, program, file string) (messages string, isBuilt bool) {
	arguments := slices.Concat([]string{"build", "-o", filepath.Join(image, file)}, withOverlay(flags), []string{program})
	text, err := exec.Command(goCommand, arguments...).CombinedOutput()
	if err == nil {
		os.Stderr.Write(text)
	} else if len(text) == 0 {
		fail("`go build` failed: %v", err)
	}
	return string(text), err == nil
}

func giveUp(messages string, packages []listed) {
	fmt.Fprint(os.Stderr, messages, explain(messages, packages))
	os.Exit(1)
}

// add overlays a directory with the files below another one.
func add(from, to string) {
	for _, file := range files(from) {
		overlay[filepath.Join(to, must(filepath.Rel(from, file)))] = file
	}
}

// replaceFile overlays a file with a text.
func replaceFile(path, text string) {
	overlay[path] = write(fmt.Sprintf("files/%x.patched", sha256.Sum256([]byte(path))), []byte(text))
}

// withOverlay adds the current overlay to the flags of a go command.
func withOverlay(flags []string) []string {
	return append(slices.Clip(flags), "-overlay="+write("overlay.json", must(json.Marshal(map[string]any{"Replace": overlay}))))
}

// link gives a directory of the module cache another path, because Go refuses an overlay for paths in there.
func link(name, directory string) string {
	path := must(filepath.Abs(filepath.Join(generated, name)))
	check(os.MkdirAll(filepath.Dir(path), 0o777))
	check(os.Symlink(directory, path))
	return path
}

// include copies the data files that `dhow build` selects into the image.
func include() {
	command := exec.Command("sh", ".dhow/select.sh")
	command.Stderr = os.Stderr
	selected, err := command.Output()
	if _, isReported := err.(*exec.ExitError); isReported {
		os.Exit(1)
	}
	check(err)
	for _, file := range strings.FieldsFunc(string(selected), func(r rune) bool { return r == 0 }) {
		target := filepath.Join(image, file)
		check(os.MkdirAll(filepath.Dir(target), 0o777))
		check(os.WriteFile(target, must(os.ReadFile(file)), 0o666))
	}
}

// files returns the files at or below a path, without those of Dhow and Git.
func files(root string) (found []string) {
	check(filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() && (entry.Name() == ".dhow" || entry.Name() == ".git") {
			return filepath.SkipDir
		} else if err == nil && !entry.IsDir() {
			found = append(found, path)
		}
		return err
	}))
	return found
}

func list(flags []string, arguments ...string) (packages []listed) {
	command := append([]string{"list", "-e", "-json=ImportPath,Name,Dir,IgnoredGoFiles,Imports,Module,Error"}, flags...)
	for decoder := json.NewDecoder(bytes.NewReader(output(append(command, arguments...)...))); decoder.More(); {
		packages = append(packages, listed{})
		check(decoder.Decode(&packages[len(packages)-1]))
	}
	return packages
}

// output runs the go command, which reports its own errors.
func output(arguments ...string) []byte {
	command := exec.Command(goCommand, arguments...)
	command.Stderr = os.Stderr
	result, err := command.Output()
	if err != nil {
		fail("`go %s` failed: %v", arguments[0], err)
	}
	return result
}

// write creates a generated file, and returns its absolute path.
func write(name string, content []byte) string {
	path := must(filepath.Abs(filepath.Join(generated, name)))
	check(os.MkdirAll(filepath.Dir(path), 0o777))
	check(os.WriteFile(path, content, 0o666))
	return path
}

func isBelow(path, directory string) bool {
	return strings.HasPrefix(path, filepath.Clean(directory)+"/")
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		fail("%v", err)
	}
}

func fail(format string, arguments ...any) {
	fmt.Fprintf(os.Stderr, "error: "+format+"\n", arguments...)
	os.Exit(1)
}
