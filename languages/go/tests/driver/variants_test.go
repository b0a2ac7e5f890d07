package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// tree maps paths to contents.
type tree map[string]string

func (files tree) writeTo(directory string) string {
	for name, text := range files {
		path := filepath.Join(directory, name)
		check(os.MkdirAll(filepath.Dir(path), 0o777))
		check(os.WriteFile(path, []byte(text), 0o666))
	}
	return directory
}

func when(condition, code string) string {
	return "//go:build " + condition + "\n\npackage p\n" + code
}

func TestFilesForLinux(t *testing.T) {
	const f, g, serial = "package p; func f() {}", "package p; func g() {}", "package p; func f() { set(unix.B9600) }"
	const lock = "package p; func f() error { return unix.Flock(0, 0) }"
	const start = "package p; func init() { register() }"
	const noLock = "package p; func f() error { return nil }"
	const watch = "package p; func f() { unix.InotifyInit1(0) }; func g() {}"
	const stop = `import "os/signal"; func f() { signal.Notify(c, syscall.SIGTERM) }`
	for name, row := range map[string]struct {
		files tree
		want  string
	}{
		"fallback":            {tree{"a.go": when("unix", ""), "b.go": when("!unix", ""), "c_windows.go": f, "d_linux_test.go": f}, "-b.go +a.go"},
		"file for WASI":       {tree{"a_linux.go": f, "a_wasip1.go": f, "b_linux.go": g}, "+b_linux.go"},
		"not for WASI":        {tree{"a.go": when("!wasip1", "")}, ""},
		"architecture":        {tree{"a_arm64.go": f, "a_amd64.go": f}, "+a_arm64.go"},
		"assembly":            {tree{"a_arm64.go": f, "a_arm64.s": "", "a.go": when("!arm64", ""), "b_linux.go": g}, "+b_linux.go"},
		"cgo":                 {tree{"a_linux.go": `package p; import "C"`, "b.go": when("linux && cgo", "")}, ""},
		"syntax error":        {tree{"a_linux.go": "package p; func (a *"}, "+a_linux.go"},
		"serial stub":         {tree{"a_linux.go": serial, "a_wasm.go": `package p; func f() error { return errors.New("no") }`}, "-a_wasm.go +a_linux.go always"},
		"signal stub":         {tree{"a.go": when("!wasm", stop), "a_wasm.go": f}, "-a_wasm.go +a.go always"},
		"other stub":          {tree{"a_linux.go": f, "a_wasm.go": f}, "-a_wasm.go +a_linux.go"},
		"skipped lock":        {tree{"a_linux.go": lock, "a_wasm.go": noLock}, "-a_wasm.go +a_linux.go always"},
		"refused lock":        {tree{"a_linux.go": lock, "a_wasm.go": "package p; func f() error { return &E{path()} }"}, "-a_wasm.go +a_linux.go always"},
		"other lock":          {tree{"a_linux.go": lock, "a_wasm.go": lock}, "-a_wasm.go +a_linux.go"},
		"lock in init":        {tree{"a_linux.go": "package p; func init() { lock = syscall.Flock }"}, "+a_linux.go always"},
		"only init":           {tree{"a_linux.go": start}, "+a_linux.go skips init"},
		"init of a processor": {tree{"a_arm64.go": start}, "+a_arm64.go"},
		"other init":          {tree{"a_linux.go": start, "a_wasm.go": start}, "-a_wasm.go +a_linux.go"},
		"init with fallback":  {tree{"a_linux.go": start + "; func f() {}", "a_wasm.go": f}, "-a_wasm.go +a_linux.go"},
		"unused lock":         {tree{"a_linux.go": lock}, "+a_linux.go"},
		"lock for WASI":       {tree{"a.go": "//go:build !wasip1\n\n" + lock, "a_wasip1.go": noLock}, "-a_wasip1.go +a.go always"},
		"more than a lock":    {tree{"a_linux.go": lock, "a_wasip1.go": noLock + "; func g() {}"}, "warns"},
		"skipped sync":        {tree{"a_linux.go": "package p; func f() error { return unix.Fsync(0) }", "a_wasm.go": noLock}, "-a_wasm.go +a_linux.go always"},
		"watch stub":          {tree{"a_linux.go": watch, "a_wasm.go": f + "; func g() { f() }"}, "-a_wasm.go +a_linux.go always"},
		"polling watch":       {tree{"a_linux.go": watch, "a_wasm.go": f + "; func g() { poll() }"}, "-a_wasm.go +a_linux.go"},
		"real port":           {tree{"a_linux.go": serial, "a_wasm.go": "package p; func f() { open() }"}, "-a_wasm.go +a_linux.go"},
	} {
		v, got := linuxVariant(row.files.writeTo(t.TempDir())).withLocks(), []string{}
		for _, file := range v.removed {
			got = append(got, "-"+filepath.Base(file.path))
		}
		for _, file := range v.added {
			got = append(got, "+"+filepath.Base(file.path))
		}
		if v.skippedLock() != "" {
			got = append(got, "warns")
		}
		if v.skippedInit() != "" && !v.isNeeded() {
			got = append(got, "skips init")
		}
		if v.isNeeded() {
			got = append(got, "always")
		}
		if strings.Join(got, " ") != row.want {
			t.Errorf("%s: got %v, want %s", name, got, row.want)
		}
	}
}

func TestCulprits(t *testing.T) {
	packages := []listed{
		{ImportPath: "lib", Dir: "package p; const Size = 1; type T struct{ Fd int }; func (T) Lock() {}", Module: &module{}},
		{ImportPath: "app", Dir: "package p; func open() {}", Module: &module{Main: true}, Imports: []string{"lib"}},
	}
	for messages, want := range map[string]string{
		"# app\nundefined: open":                    "app",
		"# app\nundefined: typo":                    "",
		"# app\nundefined: Size":                    "",
		"# app\nundefined: lib.Size":                "lib",
		"# app\n(missing method Lock)":              "lib",
		"# app\nunknown field Fd in struct literal": "lib",
		"# app\ntoo many arguments":                 "",
		"# lib\ntoo many arguments":                 "lib",
	} {
		got := ""
		for _, p := range culprits(messages, packages, func(text string) []*source { return []*source{parse("", text)} }) {
			got += p.ImportPath
		}
		if got != want {
			t.Errorf("%q: got %q, want %q", messages, got, want)
		}
	}
}
