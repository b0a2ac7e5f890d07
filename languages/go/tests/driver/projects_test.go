package main

import (
	"archive/zip"
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// serveLibrary makes a module without go.mod available from a proxy in a folder.
func serveLibrary(t *testing.T) {
	var archive bytes.Buffer
	writer := zip.NewWriter(&archive)
	for name, text := range (tree{
		"a.go":            "package p",
		"a_linux.go":      `package p; import "example.com/lib/only"; const Flag = only.Flag`,
		"only/a_linux.go": `package only; import "syscall"; const Flag = syscall.SOCK_CLOEXEC`,
		"c/a.go":          `package c; import "C"`,
	}) {
		must(must(writer.Create("example.com/lib@v1.0.0/" + name)).Write([]byte(text)))
	}
	check(writer.Close())
	t.Setenv("GOPROXY", "file://"+tree{
		"example.com/lib/@v/v1.0.0.info": `{"Version": "v1.0.0"}`,
		"example.com/lib/@v/v1.0.0.mod":  "module example.com/lib\n",
		"example.com/lib/@v/v1.0.0.zip":  archive.String(),
	}.writeTo(t.TempDir()))
	t.Setenv("GOSUMDB", "off")
	t.Setenv("GOMODCACHE", t.TempDir())
	t.Setenv("GOFLAGS", "-modcacherw -buildvcs=false")
}

func TestProjects(t *testing.T) {
	serveLibrary(t)
	project := tree{
		"go.mod":                 "module app\n\ngo 1.21\n\nrequire example.com/lib v1.0.0\n",
		"main.go":                `package main; import p "example.com/lib"; func main() { println(p.Flag) }`,
		"probe/v2/main_linux.go": "package main; func main() {}",
		"cgo/main.go":            `package main; import _ "example.com/lib/c"; func main() {}`,
		"typo/main_linux.go":     "package main\nfunc main() { typo() }",
	}.writeTo(t.TempDir())
	check(os.CopyFS(filepath.Join(project, home), os.DirFS("../../"+home)))
	// Each row continues with the project of the one before.
	for _, row := range []struct{ prepare, settings, want string }{
		{"go mod tidy", `"entry": ".", "commands": ["./probe/v2"]`, "image/bin/probe.wasm"},
		{"true", `"entry": ".", "commands": ["./probe/v2", "app/probe/v2"]`, "would both be /bin/probe.wasm"},
		{"true", `"entry": ".", "commands": ["example.com/lib"]`, "is not one main package"},
		{"true", `"entry": "./cgo"`, "lib/c needs cgo, which Go does not have for WebAssembly\n      imported by app/cgo\nhint:"},
		{"true", `"entry": "./typo"`, "typo/main_linux.go:2:15: undefined: typo"},
		{"go work init .", `"entry": "."`, "image/app.wasm"},
		{"test -e " + planFile, `"entry": "."`, "image/app.wasm"},
		{"rm go.work; go mod vendor", `"entry": "."`, "image/app.wasm"},
	} {
		tree{home + "/settings.json": "{" + row.settings + "}"}.writeTo(project)
		command := exec.Command("sh", "-ec", row.prepare+`; before=$(cat go.*); go run .dhow/go/build.go
			test "$before" = "$(cat go.*)"; find .dhow/image`)
		command.Dir = project
		if got, _ := command.CombinedOutput(); !strings.Contains(string(got), row.want) {
			t.Errorf("%v:\n%s", row, got)
		}
	}
}
