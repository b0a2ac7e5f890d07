// Edits copies of the toolchain's files.

package main

import (
	"fmt"
	"go/version"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// statusUnknownToolchain is the exit status that makes ../build.go try another toolchain.
const statusUnknownToolchain = 3

// newestTested is the newest toolchain in ../../check.
const newestTested = "go1.28rc1"

type textPatch struct{ files, old, new string }

// patches replace text in the toolchain's files. Each must match, and none changes a line number.
// A patch only renames or inserts a call. The code belongs in a file below std/, where `go vet` reads it.
var patches = []textPatch{
	{"net/net_fake.go", "func socket(", "func simulatedSocket("},
	{"net/fd_fake.go", ") accept(", ") acceptUnnamed("},
	{"net/lookup_unix.go", ") lookupHost(", ") lookupHostByDNS("},
	{"net/lookup_unix.go", ") lookupIP(", ") lookupIPByDNS("},
	{"net/interface_stub.go", "func interfaceTable(", "func noInterfaces("},
	{"net/interface_stub.go", "func interfaceAddrTable(", "func noAddresses("},
	{"net/sockopt_fake.go", "syscall.ENOPROTOOPT", "ignoreOption(syscall.ENOPROTOOPT)"},
	{"net/tcpsockopt_stub.go", "syscall.ENOPROTOOPT", "ignoreOption(syscall.ENOPROTOOPT)"},
	{"net/http/transport_default_wasm*.go", "func defaultTransportDialContext(", "func noDialContext("},
	{"os/signal/signal.go", "\tsignalWaitUntilIdle()", "\tawaitDeliveries()"},
	{"os/signal/signal_unix.go", "watchSignalLoop = loop", "watchStopNotice()"},
	{"os/signal/signal_unix.go", "signal_enable(uint32(sig))", "stopIgnoring(sig)"},
	{"os/signal/signal_unix.go", "signal_disable(uint32(sig))", "stopIgnoring(sig)"},
	{"os/signal/signal_unix.go", "signal_ignore(uint32(sig))", "startIgnoring(sig)"},
	{"os/signal/signal_unix.go", "signal_ignored(uint32(sig))", "isIgnored(sig)"},
	{"os/executable_wasm*.go", "func executable(", "func noExecutable("},
	{"crypto/x509/root*.go", "func loadSystemRoots(", "func loadRootsFromFiles("},
	{"time/zoneinfo_wasip1.go", "func initLocal(", "func initUTC("},
	{"syscall/syscall_wasip1.go", "(Dirent{}", "(WASIDirent{}"},
	{"os/dirent_wasip1.go", "syscall.Dirent{}", "syscall.WASIDirent{}"},
	{"os/dir_unix.go", "syscall.Dirent{}", "syscall.WASIDirent{}"},
	{"internal/poll/fd_wasip1.go", "syscall.Dirent{}", "syscall.WASIDirent{}"},
	// An empty path does not exist.
	{"syscall/fs_wasip1.go", "EINVAL", "ENOENT"},
	{"internal/poll/fd_poll_runtime.go", "runtime_pollWait(pd.runtimeCtx, mode)", "pd.await(mode)"},
	{"runtime/runtime.go", "return int(physPageSize)", "return reportedPageSize"},
	{"runtime/lock_wasip1.go", "func notetsleepg(", "func spinOnNote("},
	{"runtime/lock_wasip1.go", "func notewakeup(", "func setNote("},
	{"runtime/coro.go", "if mp.lockedExt+mp.lockedInt != 0 {", "if bindsCoroutine(mp) {"},
	{"runtime/proc.go", "func pollWork(", "func pollQueues("},
	{"runtime/proc.go", "now, pollUntil, _ := pp.timers.check(", "pollIfDue(); now, pollUntil, _ := pp.timers.check("},
	prologue("runtime/malloc*.go", "typ *_type, needzero bool) unsafe.Pointer {", "preemptionPoint(1 + int(size/bytesPerWork))"),
	prologue("runtime/chan.go", "block bool, callerpc uintptr) bool {", "preemptionPoint(1)"),
	prologue("runtime/chan.go", "block bool) (selected, received bool) {", "preemptionPoint(1)"),
	prologue("runtime/select.go", "nrecvs int, block bool) (int, bool) {", "preemptionPoint(1)"),
	prologue("runtime/time.go", "func time_runtimeNow() (sec int64, nsec int32, mono int64) {", "preemptionPoint(1)"),
	prologue("runtime/time.go", "func time_runtimeNano() int64 {", "preemptionPoint(1)"),
	prologue("syscall/*_wasip1.go", "func errnoErr(e Errno) error {", "preemptionPoint()"),
}

// prologue adds a first statement to the functions whose signature ends with this text.
func prologue(files, signature, statement string) textPatch {
	return textPatch{files, signature, signature + statement + ";"}
}

func patch(src string) {
	if version.Compare(env.GOVERSION, newestTested) > 0 {
		fmt.Fprintf(os.Stderr, "warning: Dhow's changes to the standard library are tested up to %s, and this is %s\n", newestTested, env.GOVERSION)
	}
	for _, p := range patches {
		isApplied := false
		for _, file := range must(fs.Glob(os.DirFS(src), p.files)) {
			path := filepath.Join(src, file)
			current, isPatched := overlay[path]
			if !isPatched {
				current = path
			}
			if text := string(must(os.ReadFile(current))); strings.Contains(text, p.old) {
				overlay[path] = write("src/"+file+".patched", []byte(strings.ReplaceAll(text, p.old, p.new)))
				isApplied = true
			}
		}
		if !isApplied {
			fmt.Fprintf(os.Stderr, "note: in %s, %s lacks %q\n", env.GOVERSION, p.files, p.old)
			os.Exit(statusUnknownToolchain)
		}
	}
}
