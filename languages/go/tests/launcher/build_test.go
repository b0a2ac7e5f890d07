package main

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

func TestReplacement(t *testing.T) {
	const install = "hint: install " + fallback + " from https://go.dev/dl"
	const set = "hint: set GOTOOLCHAIN=" + fallback
	upgrade := "hint: upgrade Dhow, or run `go get go@" + fallback[2:] + "`"
	for given, want := range map[setup]string{
		{"go1.99.1", "1.26.0", ""}:               fallback,
		{"go1.21.0", "1.16", "auto"}:             fallback,
		{"go1.99-devel_1a2b", "", "go1.99+auto"}: fallback,
		{"go1.28.0", "1.27", ""}:                 fallback,
		{"go1.99.1", "1.27.99", ""}:              "go1.27.99",
		{"go1.99.1", "1.28", ""}:                 "go1.28.0",
		{"go1.99.1", "1.99", ""}:                 upgrade,
		{"go1.28.0", "1.28.0", ""}:               upgrade,
		{"go1.20.14", "1.20", ""}:                install,
		{fallback, "1.26", ""}:                   install,
		{"go1.99.1", "1.26", "local"}:            set,
		{"go1.99.1", "1.26", "path"}:             set,
		{"go1.25.0", "1.25", "go1.25.0"}:         set,
	} {
		got, err := replacement(given)
		if err != nil {
			_, got, _ = strings.Cut(err.Error(), "\n")
		}
		if got != want {
			t.Errorf("%+v: got %q, want %q", given, got, want)
		}
	}
}

func TestReadSetup(t *testing.T) {
	directory := t.TempDir()
	t.Chdir(directory)
	t.Setenv("GOENV", filepath.Join(directory, "env"))
	t.Setenv("GOTOOLCHAIN", "")
	for _, step := range []struct{ file, text, required, setting string }{
		{"go.mod", "module m\n\ngo 1.22 // comment\n", "1.22", ""},
		{"go.work", "go 1.23.4\nuse .\n", "1.23.4", ""},
		{"env", "GOTOOLCHAIN=local\n", "1.23.4", "local"},
	} {
		check(os.WriteFile(step.file, []byte(step.text), 0o666))
		if got := readSetup(); got != (setup{runtime.Version(), step.required, step.setting}) {
			t.Errorf("with %s: got %+v", step.file, got)
		}
	}
}
