// Replaces the parts of x/sys/unix that are in assembly or in Linux's runtime. Old versions compile this file as Go 1.12.

package unix

import "syscall"

//go:uintptrescapes
func Syscall(trap, a1, a2, a3 uintptr) (r1, r2 uintptr, err syscall.Errno) {
	return syscall.Syscall(trap, a1, a2, a3)
}

//go:uintptrescapes
func Syscall6(trap, a1, a2, a3, a4, a5, a6 uintptr) (r1, r2 uintptr, err syscall.Errno) {
	return syscall.Syscall6(trap, a1, a2, a3, a4, a5, a6)
}

//go:uintptrescapes
func RawSyscall(trap, a1, a2, a3 uintptr) (r1, r2 uintptr, err syscall.Errno) {
	return syscall.Syscall(trap, a1, a2, a3)
}

//go:uintptrescapes
func RawSyscall6(trap, a1, a2, a3, a4, a5, a6 uintptr) (r1, r2 uintptr, err syscall.Errno) {
	return syscall.Syscall6(trap, a1, a2, a3, a4, a5, a6)
}

//go:uintptrescapes
func SyscallNoError(trap, a1, a2, a3 uintptr) (r1, r2 uintptr) {
	r1, r2, _ = syscall.Syscall(trap, a1, a2, a3)
	return r1, r2
}

//go:uintptrescapes
func RawSyscallNoError(trap, a1, a2, a3 uintptr) (r1, r2 uintptr) {
	return SyscallNoError(trap, a1, a2, a3)
}

// ErrnoName returns the name of an error. With WASI's numbers, the list is not sorted.
func ErrnoName(e syscall.Errno) string {
	for _, entry := range errorList {
		if entry.num == e {
			return entry.name
		}
	}
	return ""
}

func runtime_getAuxv() []uintptr { return nil }

func syscall_prlimit(_, _ int, _, _ *syscall.Rlimit) error { return syscall.ENOSYS }

func vgetrandom([]byte, uint32) (int, bool) { return -1, false }
