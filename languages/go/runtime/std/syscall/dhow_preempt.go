// Lets other goroutines run between system calls.

package syscall

import _ "unsafe" // For go:linkname.

// preemptionPoint is defined in package runtime.
//
//go:linkname preemptionPoint
func preemptionPoint()
