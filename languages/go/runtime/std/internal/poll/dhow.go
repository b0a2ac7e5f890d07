// Gives the inotify descriptors of package syscall deadlines, and lets Close interrupt their readers.

package poll

import (
	"syscall"
	_ "unsafe" // For go:linkname.
)

// These are defined in package runtime.

//go:linkname parkReader
func parkReader(ctx uintptr) int

//go:linkname wakeReader
func wakeReader(ctx uintptr)

// await is runtime_pollWait, also for descriptors that the node cannot poll.
func (pd *pollDesc) await(mode int) int {
	if mode == 'r' && syscall.IsNotifier(pd.fd) {
		ctx := pd.runtimeCtx
		defer syscall.WatchNotifier(pd.fd, func() { wakeReader(ctx) })()
		return parkReader(ctx)
	}
	return runtime_pollWait(pd.runtimeCtx, mode)
}
