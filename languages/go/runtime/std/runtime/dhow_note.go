// Parks a goroutine that waits for a note, such as the reader of a CPU profile. Go's own wait is a busy loop.

package runtime

// A note's key is one of these values, or the goroutine that waits for it.
const (
	noteIsClear = 0
	noteIsSet   = 1
)

func notetsleepg(n *note, ns int64) bool {
	if ns >= 0 {
		// No supported release passes a timeout.
		return spinOnNote(n, ns)
	}
	if n.key == noteIsClear {
		n.key = uintptr(getg().guintptr())
		gopark(nil, nil, waitReasonZero, traceBlockGeneric, 1)
	}
	return true
}

func notewakeup(n *note) {
	if waiter := guintptr(n.key); waiter > noteIsSet {
		n.key = noteIsSet
		goready(waiter.ptr(), 1)
	} else {
		setNote(n)
	}
}
