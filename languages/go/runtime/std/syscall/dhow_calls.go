// Makes Linux's system calls with WASI, on the descriptors of package os. A call that WASI lacks fails with ENOSYS.

package syscall

import "unsafe"

// dispatch makes a system call. Its error is an Errno.
func dispatch(trap uintptr, a [6]uintptr) (int, error) {
	fd := int(int32(a[0]))
	switch trap {
	case SYS_OPENAT:
		return Openat(fd, stringAt(a[1]), int(a[2]), uint32(a[3]))
	case SYS_CLOSE:
		return 0, Close(fd)
	case SYS_READ:
		return Read(fd, bytesAt(a[1], a[2]))
	case SYS_WRITE:
		return Write(fd, bytesAt(a[1], a[2]))
	case SYS_PREAD64:
		return Pread(fd, bytesAt(a[1], a[2]), int64(a[3]))
	case SYS_PWRITE64:
		return Pwrite(fd, bytesAt(a[1], a[2]), int64(a[3]))
	case SYS_LSEEK:
		offset, err := Seek(fd, int64(a[1]), int(a[2]))
		return int(offset), err
	case SYS_FTRUNCATE:
		return 0, Ftruncate(fd, int64(a[1]))
	case SYS_TRUNCATE:
		return 0, Truncate(stringAt(a[0]), int64(a[1]))
	case SYS_FSYNC, SYS_FDATASYNC:
		return 0, Fsync(fd)
	case SYS_SYNC:
		// Its callers cannot get an error, and would take their data for stored.
		panic("syscall: a Pod cannot sync all files at once: call Sync on each file")
	case SYS_FCNTL:
		return control(fd, a[1], a[2])
	case SYS_FLOCK:
		return 0, lockWhole(fd, int(a[1]))
	case SYS_FALLOCATE:
		// Libraries take this error for a file system without the feature, and set the file's size instead.
		return 0, ENOTSUP
	case SYS_MMAP:
		return mapFile(a[1], int(a[2]), int(a[3]), int(int32(a[4])), int64(a[5]))
	case SYS_MUNMAP:
		return 0, unmapFile(a[0], a[1])
	case SYS_MSYNC:
		return 0, adviseMapping(a[0], a[1], int(a[2]))
	case SYS_MADVISE, SYS_MLOCK, SYS_MUNLOCK:
		return 0, adviseMapping(a[0], a[1], 0)
	case SYS_INOTIFY_INIT1:
		return openNotifier(int(a[0]))
	case SYS_INOTIFY_ADD_WATCH:
		return addWatch(fd, stringAt(a[1]), uint32(a[2]))
	case SYS_INOTIFY_RM_WATCH:
		return 0, removeWatch(fd, int32(a[1]))
	case SYS_IOCTL:
		return 0, controlPort(fd, uint32(a[1]), a[2])
	case SYS_PIPE2:
		return 0, openPipe(at[[2]int32](a[0]), int(a[1]))
	case SYS_PSELECT6:
		return selectStreams(fd, at[descriptorSet](a[1]), at[descriptorSet](a[2]), at[descriptorSet](a[3]), at[Timespec](a[4]))
	case SYS_PPOLL:
		return pollStreams(at[pollRequest](a[0]), int(a[1]), at[Timespec](a[2]))
	case SYS_FSTAT:
		return 0, statInto(a[1], func(st *Stat_t) error { return Fstat(fd, st) })
	case SYS_FSTATAT:
		return 0, statInto(a[2], func(st *Stat_t) error { return Fstatat(fd, stringAt(a[1]), st, int(a[3])) })
	case SYS_FCHMOD:
		return 0, Fchmod(fd, uint32(a[1]))
	case SYS_FCHOWN:
		return 0, Fchown(fd, int(int32(a[1])), int(int32(a[2])))
	case SYS_CHDIR:
		return 0, Chdir(stringAt(a[0]))
	case SYS_GETCWD:
		if len(cwd) >= int(a[1]) {
			return 0, ERANGE
		}
		return copy(bytesAt(a[0], a[1]), cwd+"\x00"), nil
	case SYS_SETSOCKOPT:
		return 0, setOption(a[1], a[2])
	case SYS_SHUTDOWN:
		return 0, Shutdown(fd, int(a[1]))
	case SYS_GETPID, SYS_GETTID:
		return Getpid(), nil
	case SYS_GETPPID:
		return Getppid(), nil
	case SYS_GETUID, SYS_GETEUID:
		return Getuid(), nil
	case SYS_GETGID, SYS_GETEGID:
		return Getgid(), nil
	case SYS_UMASK:
		return Umask(int(a[0])), nil
	case SYS_KILL:
		return 0, Kill(fd, Signal(a[1]))
	case SYS_EXIT_GROUP:
		Exit(fd)
	case SYS_GETRANDOM:
		return int(a[1]), RandomGet(bytesAt(a[0], a[1]))
	case SYS_GETTIMEOFDAY:
		return 0, Gettimeofday(at[Timeval](a[0]))
	case SYS_CLOCK_GETTIME:
		if a[0] <= uintptr(clockMonotonic) {
			var now timestamp
			errno := clock_time_get(clockid(a[0]), 0, &now)
			at[Timespec](a[1]).setTimestamp(now)
			return 0, errnoErr(errno)
		}
	}
	return dispatchPath(trap, a)
}

// dispatchPath makes the calls that take a directory and a path, if that is the working directory.
func dispatchPath(trap uintptr, a [6]uintptr) (int, error) {
	isCurrent := func(i int) bool { return int32(a[i]) == _AT_FDCWD }
	switch {
	case trap == SYS_SYMLINKAT && isCurrent(1):
		return 0, Symlink(stringAt(a[0]), stringAt(a[2]))
	case !isCurrent(0):
	case trap == SYS_MKDIRAT:
		return 0, Mkdir(stringAt(a[1]), uint32(a[2]))
	case trap == SYS_UNLINKAT && a[2] == _AT_REMOVEDIR:
		return 0, Rmdir(stringAt(a[1]))
	case trap == SYS_UNLINKAT:
		return 0, Unlink(stringAt(a[1]))
	case trap == SYS_READLINKAT:
		return Readlink(stringAt(a[1]), bytesAt(a[2], a[3]))
	case trap == SYS_RENAMEAT && isCurrent(2), trap == SYS_RENAMEAT2 && isCurrent(2) && a[4] == 0:
		return 0, Rename(stringAt(a[1]), stringAt(a[3]))
	case trap == SYS_LINKAT && isCurrent(2) && a[4] == 0:
		return 0, Link(stringAt(a[1]), stringAt(a[3]))
	case trap == SYS_FACCESSAT:
		return 0, access(stringAt(a[1]), a[2])
	case trap == SYS_FCHMODAT:
		return 0, Chmod(stringAt(a[1]), uint32(a[2]))
	case trap == SYS_FCHOWNAT && a[4] == _AT_SYMLINK_NOFOLLOW:
		return 0, Lchown(stringAt(a[1]), int(int32(a[2])), int(int32(a[3])))
	case trap == SYS_FCHOWNAT:
		return 0, Chown(stringAt(a[1]), int(int32(a[2])), int(int32(a[3])))
	}
	return 0, ENOSYS
}

// access finds out by trying whether a path is writable, because WASI has no permissions to read.
func access(path string, mode uintptr) error {
	const execute, write = 1, 2
	var st Stat_t
	switch err := Stat(path, &st); {
	case err != nil:
		return err
	case mode&execute != 0 && st.Filetype != FILETYPE_DIRECTORY:
		return EACCES
	case mode&write != 0 && st.Filetype == FILETYPE_DIRECTORY:
		// A read-only mount refuses before it looks for the name.
		if err := Rmdir(path + "/.dhow-access"); err != ENOENT {
			return err
		}
	case mode&write != 0 && st.Filetype == FILETYPE_REGULAR_FILE:
		return withWritable(path, func(*openFile) error { return nil })
	}
	return nil
}

// control is fcntl without duplicates.
func control(fd int, command, argument uintptr) (int, error) {
	switch command {
	case F_GETLK, F_SETLK, F_SETLKW, ofdGetLock, ofdSetLock, ofdAwaitLock:
		return 0, lockRange(fd, command, at[Flock_t](argument))
	}
	var stat fdstat
	if errno := fd_fdstat_get(int32(fd), &stat); errno != 0 {
		return 0, errno
	}
	flags := O_RDWR
	if stat.rightsBase&RIGHT_FD_WRITE == 0 {
		flags = O_RDONLY
	} else if stat.rightsBase&RIGHT_FD_READ == 0 {
		flags = O_WRONLY
	}
	for _, pair := range [][2]int{{FDFLAG_APPEND, O_APPEND}, {FDFLAG_NONBLOCK, O_NONBLOCK}, {FDFLAG_SYNC, O_SYNC}} {
		if int(stat.fdflags)&pair[0] != 0 {
			flags |= pair[1]
		}
	}
	if s, found := streamAt(fd); found && s.blocks {
		flags &^= O_NONBLOCK
	} else if found {
		flags |= O_NONBLOCK
	}
	switch {
	case command == F_GETFD:
		return FD_CLOEXEC, nil
	case command == F_SETFD:
		return 0, nil
	case command == F_GETFL:
		return flags, nil
	case command == F_SETFL && (int(argument)^flags)&(O_APPEND|O_ASYNC|O_DIRECT) == 0:
		return 0, SetNonblock(fd, argument&O_NONBLOCK != 0)
	}
	return 0, ENOSYS
}

// statInto stores a file's status in the kernel's layout.
func statInto(address uintptr, stat func(*Stat_t) error) error {
	var st Stat_t
	err := stat(&st)
	if err == nil {
		*at[linux_Stat_t](address) = linux_Stat_t{
			Dev: st.Dev, Ino: st.Ino, Mode: st.Mode, Nlink: uint32(st.Nlink), Uid: st.Uid, Gid: st.Gid, Size: st.Size,
			Blksize: int32(st.Blksize), Blocks: st.Blocks, Atim: st.Atim, Mtim: st.Mtim, Ctim: st.Ctim,
		}
	}
	return err
}

// at returns the pointer in an argument. The directive uintptrescapes keeps its target alive and off the stack.
func at[T any](address uintptr) *T {
	return *(**T)(unsafe.Pointer(&address))
}

func bytesAt(address, length uintptr) []byte {
	return unsafe.Slice(at[byte](address), length)
}

func stringAt(address uintptr) string {
	length := uintptr(0)
	for *at[byte](address + length) != 0 {
		length++
	}
	return string(bytesAt(address, length))
}

// kernel is dispatch with the results of a raw system call.
func kernel(trap, a1, a2, a3, a4, a5, a6 uintptr) (r1, r2, errno uintptr) {
	result, err := dispatch(trap, [6]uintptr{a1, a2, a3, a4, a5, a6})
	if err != nil {
		return ^uintptr(0), 0, uintptr(err.(Errno))
	}
	return uintptr(result), 0, 0
}

//go:uintptrescapes
func Syscall6(trap, a1, a2, a3, a4, a5, a6 uintptr) (r1, r2 uintptr, err Errno) {
	r1, r2, errno := kernel(trap, a1, a2, a3, a4, a5, a6)
	return r1, r2, Errno(errno)
}

//go:uintptrescapes
func Syscall(trap, a1, a2, a3 uintptr) (r1, r2 uintptr, err Errno) {
	return Syscall6(trap, a1, a2, a3, 0, 0, 0)
}

//go:uintptrescapes
func RawSyscall6(trap, a1, a2, a3, a4, a5, a6 uintptr) (r1, r2 uintptr, err Errno) {
	return Syscall6(trap, a1, a2, a3, a4, a5, a6)
}

//go:uintptrescapes
func RawSyscall(trap, a1, a2, a3 uintptr) (r1, r2 uintptr, err Errno) {
	return Syscall6(trap, a1, a2, a3, 0, 0, 0)
}

func rawSyscallNoError(trap, a1, a2, a3 uintptr) (r1, r2 uintptr) {
	r1, r2, _ = Syscall(trap, a1, a2, a3)
	return r1, r2
}
