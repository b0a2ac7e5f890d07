// Edits copies of the toolchain's files.

package main

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// statusUnknownToolchain is the exit status that makes ../build.go try another toolchain.
const statusUnknownToolchain = 3

type textPatch struct{ files, old, new string }

// patches replace text in the toolchain's files. Each must match, and none changes a line number.
var patches = []textPatch{
	{"net/net_fake.go", "func socket(", "func simulatedSocket("},
	{"net/fd_fake.go", ") accept(", ") acceptUnnamed("},
	{"net/lookup_unix.go", ") lookupHost(", ") lookupHostByDNS("},
	{"net/lookup_unix.go", ") lookupIP(", ") lookupIPByDNS("},
	{"net/interface_stub.go", "func interfaceTable(", "func noInterfaces("},
	{"net/interface_stub.go", "func interfaceAddrTable(", "func noAddresses("},
	{"net/sockopt_fake.go", "syscall.ENOPROTOOPT", "ignoreOption(syscall.ENOPROTOOPT)"},
	{"net/tcpsockopt_stub.go", "syscall.ENOPROTOOPT", "ignoreOption(syscall.ENOPROTOOPT)"},
	{"net/http/transport_default_wasm*.go", "return nil", "return dialer.DialContext"},
	{"os/signal/signal.go", "\tsignalWaitUntilIdle()", "\t"},
	{"os/signal/signal_unix.go", "watchSignalLoop = loop", "watchStopNotice()"},
	{"os/signal/signal_unix.go", "signal_enable(uint32(sig))", "ignored[sig] = false"},
	{"os/signal/signal_unix.go", "signal_disable(uint32(sig))", "ignored[sig] = false"},
	{"os/signal/signal_unix.go", "signal_ignore(uint32(sig))", "ignored[sig] = true"},
	{"os/signal/signal_unix.go", "signal_ignored(uint32(sig))", "ignored[sig]"},
	{"os/executable_wasm*.go", "func executable(", "func noExecutable("},
	{"crypto/x509/root*.go", "func loadSystemRoots(", "func loadRootsFromFiles("},
	{"time/zoneinfo_wasip1.go", "func initLocal(", "func initUTC("},
	{"syscall/syscall_wasip1.go", `return "wasip1", nil`, "return hostname(), nil"},
	{"syscall/syscall_wasip1.go", "(Dirent{}", "(WASIDirent{}"},
	{"os/dirent_wasip1.go", "syscall.Dirent{}", "syscall.WASIDirent{}"},
	{"os/dir_unix.go", "syscall.Dirent{}", "syscall.WASIDirent{}"},
	{"internal/poll/fd_wasip1.go", "syscall.Dirent{}", "syscall.WASIDirent{}"},
	{"syscall/fs_wasip1.go", "HasPrefix(path, p.name)", "HasPrefix(path, p.name) && endsAtSlash(path, p.name)"},
	{"internal/poll/fd_poll_runtime.go", "type pollDesc struct {", "type pollDesc struct { fd int"},
	{"internal/poll/fd_poll_runtime.go", "pd.runtimeCtx = ctx", "pd.runtimeCtx, pd.fd = ctx, fd.Sysfd"},
	{"internal/poll/fd_poll_runtime.go", "runtime_pollWait(pd.runtimeCtx, mode)", "pd.await(mode)"},
	// Stores take this for the size of their pages. With WebAssembly's 64 KiB, each commit would write 16 times as much.
	{"runtime/runtime.go", "return int(physPageSize)", "return 4096"},
	{"runtime/lock_wasip1.go", "func notetsleepg(", "func spinOnNote("},
	{"runtime/lock_wasip1.go", "func notewakeup(", "func setNote("},
	// All goroutines share the thread's count of LockOSThread, and iter.Pull would crash if another one changed it.
	{"runtime/coro.go", "if mp.lockedExt+mp.lockedInt != 0 {", "if false {"},
	{"runtime/proc.go", "now, pollUntil, _ := pp.timers.check(", "pollIfDue(); now, pollUntil, _ := pp.timers.check("},
	prologue("runtime/malloc*.go", "typ *_type, needzero bool) unsafe.Pointer {", "preemptionPoint(1 + int(size/bytesPerWork))"),
	prologue("runtime/chan.go", "block bool, callerpc uintptr) bool {", "preemptionPoint(1)"),
	prologue("runtime/chan.go", "block bool) (selected, received bool) {", "preemptionPoint(1)"),
	prologue("runtime/select.go", "nrecvs int, block bool) (int, bool) {", "preemptionPoint(1)"),
	prologue("runtime/time.go", "func time_runtimeNow() (sec int64, nsec int32, mono int64) {", "preemptionPoint(1)"),
	prologue("runtime/time.go", "func time_runtimeNano() int64 {", "preemptionPoint(1)"),
	prologue("syscall/*_wasip1.go", "func errnoErr(e Errno) error {", "preemptionPoint()"),
	prologue("runtime/proc.go", "func pollWork() bool {", "if nextWorkBatch() { return true }"),
}

// prologue adds a first statement to the functions whose signature ends with this text.
func prologue(files, signature, statement string) textPatch {
	return textPatch{files, signature, signature + statement + ";"}
}

func patch(src string) {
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
