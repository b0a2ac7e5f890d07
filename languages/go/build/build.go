// Builds the project for Dhow. `dhow build` writes and runs this file. Its arguments are flags of `go build`.
//
// It selects a toolchain, and runs the program in driver/. An unsupported toolchain must be able to run this file, so it
// uses nothing newer than Go 1.18.
package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
)

const (
	home = ".dhow/go"

	// The supported releases of Go 1, and the toolchain that replaces any other.
	oldestMinor = 26
	newestMinor = 28
	fallback    = "go1.27.3"

	// switchingMinor is the first release that has GOTOOLCHAIN.
	switchingMinor = 21
	// statusUnknownToolchain is the driver's exit status if its patches do not fit.
	statusUnknownToolchain = 3
)

// setup is what the choice of another toolchain depends on.
type setup struct {
	running  string // such as "go1.29.1"
	required string // the `go` line of go.work or go.mod
	setting  string // GOTOOLCHAIN, if the user has set it
}

func main() {
	if minor, _ := parse(runtime.Version()); minor >= oldestMinor && minor <= newestMinor && runDriver() {
		return
	}
	toolchain, err := replacement(readSetup())
	check(err)
	fmt.Fprintf(os.Stderr, "note: building with %s, because Dhow does not support %s\n", toolchain, runtime.Version())
	check(os.Setenv("GOTOOLCHAIN", toolchain))
	if command("go", "version").Run() != nil {
		check(fmt.Errorf("cannot download %s\nhint: install it from https://go.dev/dl", toolchain))
	}
	if !runDriver() {
		check(fmt.Errorf("Dhow does not support %s\nhint: upgrade Dhow", toolchain))
	}
}

// runDriver reports whether the toolchain fits. It exits after any other failure.
func runDriver() bool {
	sources, err := filepath.Glob(home + "/driver/*.go")
	check(err)
	const program = home + "/driver.bin"
	check(command("go", append([]string{"build", "-o", program}, sources...)...).Run())
	driver := command(program, os.Args[1:]...)
	driver.Stdout = os.Stdout
	err = driver.Run()
	if status := driver.ProcessState.ExitCode(); status == statusUnknownToolchain {
		return false
	} else if status > 0 {
		os.Exit(status)
	}
	check(err)
	return true
}

// replacement returns the toolchain to use instead of the running one.
func replacement(s setup) (string, error) {
	toolchain := fallback
	minor, patch := parse(s.required)
	if ownMinor, ownPatch := parse(fallback); minor > ownMinor || minor == ownMinor && patch > ownPatch {
		toolchain = fmt.Sprintf("go1.%d.%d", minor, patch)
	}
	problem := "Dhow does not support " + s.running
	switch runningMinor, _ := parse(s.running); {
	case minor > newestMinor || toolchain == s.running && toolchain != fallback:
		return "", fmt.Errorf("%s, and the project requires Go %s\nhint: upgrade Dhow, or run `go get go@%s`", problem, s.required, fallback[2:])
	case runningMinor < switchingMinor || toolchain == s.running:
		return "", fmt.Errorf("%s as it is installed here\nhint: install %s from https://go.dev/dl", problem, toolchain)
	case s.setting != "" && !strings.HasSuffix(s.setting, "auto"):
		return "", fmt.Errorf("%s, which GOTOOLCHAIN=%s selects\nhint: set GOTOOLCHAIN=%s", problem, s.setting, toolchain)
	}
	return toolchain, nil
}

// parse returns the numbers of a release of Go 1. A missing one is 0.
func parse(version string) (minor, patch int) {
	if parts := regexp.MustCompile(`1\.(\d+)(?:\.(\d+))?`).FindStringSubmatch(version); parts != nil {
		minor, _ = strconv.Atoi(parts[1])
		patch, _ = strconv.Atoi(parts[2])
	}
	return minor, patch
}

func readSetup() setup {
	const goLine = `(?m)^\s*go\s+(1\.[\w.]+)`
	s := setup{running: runtime.Version(), required: search("GOWORK", goLine), setting: os.Getenv("GOTOOLCHAIN")}
	if s.required == "" {
		s.required = search("GOMOD", goLine)
	}
	if s.setting == "" {
		// `go env GOTOOLCHAIN` would include the distribution's default, which is often "local".
		s.setting = search("GOENV", `(?m)^GOTOOLCHAIN=(\S+)`)
	}
	return s
}

// search returns a pattern's group in the file that a variable of `go env` names. The file may be absent.
func search(variable, pattern string) string {
	path, err := command("go", "env", variable).Output()
	check(err)
	text, _ := os.ReadFile(strings.TrimSpace(string(path)))
	if found := regexp.MustCompile(pattern).FindSubmatch(text); found != nil {
		return string(found[1])
	}
	return ""
}

func command(program string, arguments ...string) *exec.Cmd {
	result := exec.Command(program, arguments...)
	result.Stderr = os.Stderr
	return result
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(1)
	}
}
