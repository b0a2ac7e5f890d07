// Lets other goroutines run between and during system calls.

package syscall

import _ "unsafe" // For go:linkname.

// preemptionPoint is defined in package runtime.
//
//go:linkname preemptionPoint
func preemptionPoint()

// sleepGoroutine is time.Sleep, which this package cannot import. It is defined in package runtime.
//
//go:linkname sleepGoroutine
func sleepGoroutine(nanoseconds int64)
