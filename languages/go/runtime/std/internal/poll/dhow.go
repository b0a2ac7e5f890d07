// Gives the inotify descriptors of package syscall deadlines, and lets Close interrupt their readers.

package poll

import (
	"syscall"
	_ "unsafe" // For go:linkname.
)

// These are defined in package runtime.

//go:linkname descriptorOf
func descriptorOf(ctx uintptr) int

//go:linkname parkReader
func parkReader(ctx uintptr) int

//go:linkname wakeReader
func wakeReader(ctx uintptr)

// await is runtime_pollWait, also for descriptors that the node cannot poll.
func (pd *pollDesc) await(mode int) int {
	ctx := pd.runtimeCtx
	if fd := descriptorOf(ctx); mode == 'r' && syscall.IsNotifier(fd) {
		defer syscall.WatchNotifier(fd, func() { wakeReader(ctx) })()
		return parkReader(ctx)
	}
	return runtime_pollWait(ctx, mode)
}
