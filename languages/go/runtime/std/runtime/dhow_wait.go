// Lets goroutines wait for what package syscall provides without the node.

package runtime

import _ "unsafe" // For go:linkname.

//go:linkname syscall_sleepGoroutine syscall.sleepGoroutine
func syscall_sleepGoroutine(ns int64) {
	timeSleep(ns)
}

//go:linkname poll_descriptorOf internal/poll.descriptorOf
func poll_descriptorOf(pd *pollDesc) int {
	return int(pd.fd)
}

// poll_parkReader is poll_runtime_pollWait without a subscription on the node.
//
//go:linkname poll_parkReader internal/poll.parkReader
func poll_parkReader(pd *pollDesc) int {
	for {
		if code := netpollcheckerr(pd, 'r'); code != pollNoError || netpollblock(pd, 'r', false) {
			return code
		}
	}
}

//go:linkname poll_wakeReader internal/poll.wakeReader
func poll_wakeReader(pd *pollDesc) {
	delta := int32(0)
	if reader := netpollunblock(pd, 'r', true, &delta); reader != nil {
		netpollgoready(reader, 0)
	}
	netpollAdjustWaiters(delta)
}
