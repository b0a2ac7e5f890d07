// Replaces two answers of the runtime.

package runtime

// reportedPageSize is Linux's. Stores take it for the size of their pages, and with WebAssembly's 64 KiB, each commit
// would write 16 times as much.
const reportedPageSize = 4096

// bindsCoroutine is false, because all goroutines share the thread's count of LockOSThread, and iter.Pull would crash
// if another one changed it.
func bindsCoroutine(*m) bool {
	return false
}
