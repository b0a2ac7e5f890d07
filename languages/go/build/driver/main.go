// The build driver, which ../build.go runs with a supported toolchain. Its arguments are flags of `go build`.
//
// In WebAssembly, Go's standard library only simulates a network and signals. This program gives `go build` an overlay
// that adds the files below std/ to the toolchain's packages, and edits copies of a few of their files to make room.
// It changes neither the toolchain nor the project.
package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

const (
	home      = ".dhow/go"
	generated = home + "/generated"
	image     = ".dhow/image"
)

// drivers maps the SQLite drivers that cannot be built for WebAssembly to their replacements below drivers/.
var drivers = map[string]string{
	"github.com/glebarez/go-sqlite": "modernc",
	"github.com/mattn/go-sqlite3":   "mattn",
	"modernc.org/sqlite/lib":        "modernc", // A project can vendor this package without the one above it.
}

// portableFiles work in WebAssembly, but their build constraints exclude it. Many servers use these libraries.
var portableFiles = map[string][]string{
	"github.com/charmbracelet/bubbletea": {"signals_unix.go", "tty_unix.go"},
	"github.com/lib/pq":                  {"user_other.go"},
	"github.com/muesli/termenv":          {"termenv_other.go"},
}

var (
	env       struct{ GOVERSION, GOROOT, GOMODCACHE, GOMOD string }
	goCommand = "go"
	// overlay maps the path that Go reads to the file with its contents. An empty value hides a file.
	overlay = map[string]string{}
)

// listed is a package in the output of `go list`.
type listed struct {
	ImportPath, Name, Dir string
	GoFiles, Imports      []string
	Module                *struct{ Path, GoMod string }
	Error                 *struct{ Err string }
}

func main() {
	var settings struct {
		Entry   string
		Include []string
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
	entry := list(flags, "-find", settings.Entry)
	if len(entry) != 1 || entry[0].Name != "main" {
		if len(entry) == 1 && entry[0].Error != nil {
			fmt.Fprintln(os.Stderr, entry[0].Error.Err)
		}
		fail("`%s` is not one main package\nhint: set `entry` under `[app]` in dhow.toml, such as \"./cmd/server\"", settings.Entry)
	}
	if strings.Contains(strings.Join(flags, " "), "c-shared") {
		// A handler has no sockets. Its file's name sorts last, so that it is initialized after the program's own.
		add(home+"/std/dhow/wasmhttp", root+"/src/dhow/wasmhttp")
		overlay[entry[0].Dir+"/zz_dhow.go"] = home + "/handler.go"
	} else {
		add(home+"/std", root+"/src")
		patch(root + "/src")
		replaceDrivers()
		enablePortableFiles()
	}
	flags = append(flags, "-overlay="+write("overlay.json", must(json.Marshal(map[string]any{"Replace": overlay}))))

	var messages bytes.Buffer
	build := exec.Command(goCommand, append(append([]string{"build", "-o", image + "/app.wasm"}, flags...), settings.Entry)...)
	build.Stderr = io.MultiWriter(os.Stderr, &messages)
	if build.Run() != nil {
		explain(messages.String(), list(flags, "-deps", settings.Entry))
		os.Exit(1)
	}
	if len(settings.Include) > 0 {
		include()
	}
}

// add overlays a directory with the files below another one.
func add(from, to string) {
	for _, file := range files(from) {
		overlay[filepath.Join(to, must(filepath.Rel(from, file)))] = file
	}
}

// replaceDrivers makes the project's SQLite drivers use the node's SQLite.
func replaceDrivers() {
	for _, driver := range find(drivers) {
		module := driver.Module.Path
		directory := strings.TrimSuffix(driver.Dir, strings.TrimPrefix(driver.ImportPath, module))
		if isBelow(directory, env.GOMODCACHE) {
			// With the original's go.mod, the versions of all other modules stay the same.
			directory = filepath.Dir(write(module+"/go.mod", must(os.ReadFile(driver.Module.GoMod))))
			replaceModule(module, directory)
		}
		for _, file := range files(directory) {
			if filepath.Base(file) != "go.mod" {
				overlay[file] = ""
			}
		}
		add(home+"/drivers/"+drivers[driver.ImportPath], directory)
	}
}

// enablePortableFiles removes the build constraints of those files, unless their package supports WASI by now.
func enablePortableFiles() {
	constraint := regexp.MustCompile(`(?m)^//(go:| \+)build .*`)
	for _, p := range find(portableFiles) {
		directory, has := p.Dir, strings.Join(p.GoFiles, " ")
		if strings.Contains(has, "wasi") || strings.Contains(has, "wasm") {
			continue
		} else if isBelow(directory, env.GOMODCACHE) {
			directory = link(p.ImportPath, directory)
			replaceModule(p.ImportPath, directory)
		}
		for _, name := range portableFiles[p.ImportPath] {
			if text, err := os.ReadFile(filepath.Join(directory, name)); err == nil {
				overlay[filepath.Join(directory, name)] = write(p.ImportPath+"."+name+".patched", constraint.ReplaceAll(text, nil))
			}
		}
	}
}

// find returns the packages of a table that the project has.
func find[T any](table map[string]T) (found []listed) {
	arguments := []string{"-find"}
	for path := range table {
		arguments = append(arguments, path)
	}
	for _, p := range list(nil, arguments...) {
		if p.Dir != "" && p.Module != nil {
			found = append(found, p)
		}
	}
	return found
}

// replaceModule adds a replace directive to a copy of the project's go.mod.
func replaceModule(path, directory string) {
	if overlay[env.GOMOD] == "" {
		overlay[env.GOMOD] = write("project.mod", must(os.ReadFile(env.GOMOD)))
	}
	relative := must(filepath.Rel(filepath.Dir(env.GOMOD), directory))
	output("mod", "edit", "-replace", path+"=./"+relative, overlay[env.GOMOD])
}

// link gives a directory of the module cache another path, because Go refuses an overlay for paths in there.
func link(name, directory string) string {
	path := must(filepath.Abs(filepath.Join(generated, name)))
	check(os.MkdirAll(filepath.Dir(path), 0o777))
	check(os.Symlink(directory, path))
	return path
}

// explain adds the reason to the compiler's messages, if WebAssembly is the reason.
func explain(messages string, packages []listed) {
	importer := map[string]string{}
	for _, p := range packages {
		for _, imported := range p.Imports {
			importer[imported] = p.ImportPath
		}
	}
	needsSystem := regexp.MustCompile(`undefined: (syscall|unix)\.|syscall\.(SysProcAttr|Stat_t)`)
	for _, p := range packages {
		_, own, _ := strings.Cut("\n"+messages, "\n# "+p.ImportPath+"\n")
		own, _, _ = strings.Cut(own, "\n# ")
		isDependency := p.Module != nil && p.Module.GoMod != env.GOMOD
		isExcluded := p.Error != nil && strings.Contains(p.Error.Err, "build constraints exclude all Go files")
		if regexp.MustCompile(`undefined: sqlite3?\.|(SQLiteConn|SQLiteDriver|sqlite\.Driver) has no field`).MatchString(own) {
			fmt.Fprintf(os.Stderr, "note: %s uses a part of its SQLite driver that the node's SQLite lacks, such as functions in Go or hooks\n", p.ImportPath)
		} else if isExcluded || needsSystem.MatchString(own) || isDependency && own != "" {
			fmt.Fprintf(os.Stderr, "note: %s does not compile for WebAssembly (GOOS=wasip1), which lacks cgo, memory-mapped files, file locks and many other system calls\n", p.ImportPath)
			// Import cycles are an error, but the list can still have one.
			for at, left := importer[p.ImportPath], len(packages); at != "" && left > 0; at, left = importer[at], left-1 {
				fmt.Fprintf(os.Stderr, "      imported by %s\n", at)
			}
			fmt.Fprintln(os.Stderr, "hint: replace it, or keep its use in files that begin with `//go:build !wasip1`")
			return
		}
	}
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
	command := append([]string{"list", "-e", "-json=ImportPath,Name,Dir,GoFiles,Imports,Module,Error"}, flags...)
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
