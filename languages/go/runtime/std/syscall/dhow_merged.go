// Reconciles the declarations for WASI with those for Linux, which the build adds to this package.
//
// A name in one of Dhow's files replaces both. They remain available as wasi_NAME and linux_NAME.

package syscall

// linuxErrorBase is what the build adds to the numbers of the errors that WASI lacks.
const linuxErrorBase = 256

// SIGVTARLM is the spelling in Go's files for WASI.
const SIGVTARLM = SIGVTALRM

// WASIDirent is the layout that ReadDir returns.
type WASIDirent = wasi_Dirent

// Stat_t starts with the fields that the node writes, and has those of Linux too.
type Stat_t struct {
	Dev, Ino            uint64
	Filetype            uint8
	Nlink               uint64
	Size                int64
	Atime, Mtime, Ctime uint64

	Mode, Uid, Gid   uint32
	Rdev             uint64
	Blksize, Blocks  int64
	Atim, Mtim, Ctim Timespec
}

var fileTypes = [...]uint32{
	FILETYPE_BLOCK_DEVICE: S_IFBLK, FILETYPE_CHARACTER_DEVICE: S_IFCHR, FILETYPE_DIRECTORY: S_IFDIR,
	FILETYPE_REGULAR_FILE: S_IFREG, FILETYPE_SOCKET_DGRAM: S_IFSOCK, FILETYPE_SOCKET_STREAM: S_IFSOCK,
	FILETYPE_SYMBOLIC_LINK: S_IFLNK,
}

// setDefaultMode fills the fields that the node does not write.
func setDefaultMode(st *Stat_t) {
	wasi_setDefaultMode(st)
	if int(st.Filetype) < len(fileTypes) {
		st.Mode |= fileTypes[st.Filetype]
	}
	st.Uid, st.Gid = userID, userID
	st.Blksize, st.Blocks = 4096, (st.Size+511)/512
	st.Atim, st.Mtim, st.Ctim = NsecToTimespec(int64(st.Atime)), NsecToTimespec(int64(st.Mtime)), NsecToTimespec(int64(st.Ctime))
}

func (e Errno) Error() string {
	if e > linuxErrorBase {
		return (e - linuxErrorBase).linux_Error()
	}
	return e.wasi_Error()
}

func Openat(directory int, path string, flags int, mode uint32) (int, error) {
	if directory == _AT_FDCWD {
		return Open(path, flags, mode)
	}
	return wasi_Openat(directory, path, flags, mode)
}

func Fstatat(directory int, path string, st *Stat_t, flags int) error {
	if directory != _AT_FDCWD {
		return ENOSYS
	} else if flags&_AT_SYMLINK_NOFOLLOW != 0 {
		return Lstat(path, st)
	}
	return Stat(path, st)
}

func Shutdown(fd, how int) error {
	return wasi_Shutdown(fd, how-SHUT_RD+wasi_SHUT_RD)
}

// The originals of these functions call Linux's runtime before they make their system call.

func Exec(string, []string, []string) error { return ENOSYS }

func forkExec(string, []string, *ProcAttr) (int, error) { return 0, ENOSYS }

func runtime_doAllThreadsSyscall(trap, a1, a2, a3, a4, a5, a6 uintptr) (r1, r2, err uintptr) {
	return kernel(trap, a1, a2, a3, a4, a5, a6)
}
