// Builds the project for Dhow. `dhow build` writes and runs this file. Its arguments are flags of `go build`.
//
// It checks the toolchain, and runs the program in driver/. An unsupported toolchain must get as far as the check of its
// version, so this file uses nothing newer than Go 1.18.
package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"syscall"
)

const home = ".dhow/go"

var supported = regexp.MustCompile(`^go1\.(26|27)\b`)

func main() {
	if !supported.MatchString(runtime.Version()) {
		check(fmt.Errorf("Dhow builds with Go 1.26 and 1.27, but this is %s\nhint: set GOTOOLCHAIN=go1.27.3, or install one from "+
			"https://go.dev/dl. The `go` line in go.mod can stay if it is not newer", runtime.Version()))
	}
	sources, err := filepath.Glob(home + "/driver/*.go")
	check(err)
	const driver = home + "/driver.bin"
	build := exec.Command("go", append([]string{"build", "-o", driver}, sources...)...)
	build.Stderr = os.Stderr
	check(build.Run())
	check(syscall.Exec(driver, append([]string{driver}, os.Args[1:]...), os.Environ()))
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(1)
	}
}
