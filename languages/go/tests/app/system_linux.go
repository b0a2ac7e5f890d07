package main

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// makeSystemCalls checks the calls that WASI has. Without this file, the program does not compile.
func makeSystemCalls() object {
	folder := must(os.MkdirTemp("", ""))
	defer os.RemoveAll(folder)
	fd := must(unix.Open(folder+"/a", unix.O_CREAT|unix.O_RDWR|unix.O_CLOEXEC, 0o600))
	file := os.NewFile(uintptr(fd), "a")
	defer file.Close()
	must(file.WriteString("os "))
	must(unix.Write(fd, []byte("unix ")))
	raw := [3]byte{'r', 'a', 'w'}
	syscall.Syscall(syscall.SYS_WRITE, uintptr(fd), uintptr(unsafe.Pointer(&raw)), 3)
	var status unix.Stat_t
	check(errors.Join(unix.Fdatasync(fd), unix.Rename(folder+"/a", folder+"/b"), unix.Stat(folder+"/b", &status)))
	check(errors.Join(unix.Fchmod(fd, 0o600), unix.Access(folder, unix.W_OK), unix.Access(folder+"/b", unix.W_OK)))
	info := must(file.Stat())
	check(errors.Join(os.MkdirAll(folder+"/c/d", 0o700), os.Symlink("c/d", folder+"/link")))
	return object{
		"descriptors": string(must(os.ReadFile(folder+"/b"))) == "os unix raw" &&
			must(unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0))&unix.O_ACCMODE == unix.O_RDWR,
		"file status": status.Size == 11 && status.Mode&unix.S_IFMT == unix.S_IFREG &&
			info.Sys().(*syscall.Stat_t).Mtim.Nano() == info.ModTime().UnixNano() && must(os.ReadDir(folder))[0].Name() == "b",
		"error numbers": errors.Is(unix.Unlink(folder+"/a"), fs.ErrNotExist) && errors.Is(os.Mkdir(folder, 0o700), unix.EEXIST) &&
			errors.Is(unix.EOPNOTSUPP, errors.ErrUnsupported) && unix.EWOULDBLOCK == syscall.EAGAIN && unix.Fsync(-1) == syscall.EBADF &&
			unix.ErrnoName(syscall.ENOENT) == "ENOENT" && unix.EHOSTDOWN.Error() == "host is down",
		"parent of a link": os.SameFile(must(os.Stat(folder+"/link/..")), must(os.Stat(folder+"/c"))),
		"signal numbers":   unix.SignalName(syscall.SIGWINCH) == "SIGWINCH",
	}
}

// lacksSystemCalls reports whether the calls that a Pod lacks say so.
func lacksSystemCalls() bool {
	file := must(os.CreateTemp("", ""))
	defer file.Close()
	fd := int(file.Fd())
	_, mapping := unix.Mmap(fd, 0, 1, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	child := exec.Cmd{Path: file.Name(), Stdin: file, Stdout: file, Stderr: file, SysProcAttr: &syscall.SysProcAttr{Setpgid: true}}
	for _, err := range []error{unix.Syncfs(fd), unix.Msync(make([]byte, 1), unix.MS_SYNC), mapping, child.Run()} {
		if !errors.Is(err, unix.ENOSYS) {
			return false
		}
	}
	return true
}
