// Shares the only thread among goroutines, timers and the network.
//
// Natively, a monitor thread preempts goroutines and polls the network. Here, allocations, channel operations, system
// calls and package time count their work, and yield when the network has not been polled for a time slice.
//
// Go's own request for preemption, stackPreempt, is unsafe in WebAssembly: the stack check of a function with a large
// frame overflows with that value, and the function then writes beyond its stack.

package runtime

import _ "unsafe" // For go:linkname.

const (
	// timeSliceNs is the same as the monitor thread's.
	timeSliceNs = 10e6

	// Reading the clock is a call to the node, so it happens once for each batch of work. Batches double in size while
	// they take less than batchMaxNs. The largest one bounds the delay when a program turns from fast to slow operations.
	batchMaxNs   = 1e6
	batchMaxWork = 512

	// One unit of work is a small allocation, or an operation of similar cost.
	bytesPerWork = 256
	syscallWork  = 128
)

var workBatch struct {
	size, left int
	began      int64
}

// preemptionPoint may run other goroutines. It must stay small enough to be inlined.
func preemptionPoint(work int) {
	workBatch.left -= work
	if workBatch.left < 0 {
		yieldIfDue()
	}
}

//go:linkname syscall_preemptionPoint syscall.preemptionPoint
func syscall_preemptionPoint() {
	preemptionPoint(syscallWork)
}

func yieldIfDue() {
	if gp := getg(); !mainStarted || gp != gp.m.curg || gp.m.p == 0 || !canPreemptM(gp.m) {
		return
	}
	// A component's bindings pause the clock while they allocate for the node, which must not be called then.
	if nextWorkBatch() && nanotime() != workBatch.began {
		workBatch.left = 0 // The scheduler polls.
		mcall(gopreempt_m)
		// Other goroutines may have faster operations than this one.
		workBatch.size, workBatch.left = 0, 0
	}
}

// pollIfDue is called by the scheduler, which by itself polls only when no goroutine can run.
func pollIfDue() {
	// The garbage collector does not count its work.
	if workBatch.left--; workBatch.left >= 0 && gcBlackenEnabled == 0 || !nextWorkBatch() {
		return
	}
	if netpollinited() && netpollAnyWaiters() {
		ready, delta := netpoll(0)
		injectglist(&ready)
		netpollAdjustWaiters(delta)
	}
	sched.lastpoll.Store(nanotime())
}

// pollWork tells the garbage collector's idle worker to stop, also when the time slice is over.
func pollWork() bool {
	return nextWorkBatch() || pollQueues()
}

// nextWorkBatch starts a batch, and reports whether the time slice is over.
func nextWorkBatch() bool {
	now, size := nanotime(), 0
	if now-workBatch.began < batchMaxNs {
		size = min(2*workBatch.size+1, batchMaxWork)
	}
	workBatch.size, workBatch.left, workBatch.began = size, size, now
	return now-sched.lastpoll.Load() >= timeSliceNs
}
