// Tracks the descriptors that locks and mappings depend on.

package syscall

import "sync"

// An openFile is a descriptor that has been locked or mapped, or written while the program had a mapping.
type openFile struct {
	fd int
	// inode is unique among all mounts. It is 0 for sockets and standard streams.
	inode    uint64
	mappings int
	// isClosed is set if the program no longer has the descriptor, but it is still open on the node.
	isClosed bool
	// isSpare marks a closed descriptor that withWritable can use again.
	isSpare bool
	// hasProcessLock is set once the descriptor has taken a POSIX lock, which closing any descriptor of the file ends.
	hasProcessLock bool
	// isExclusive is set while the descriptor holds an exclusive flock.
	isExclusive bool
}

var (
	// filesLock also guards the mappings.
	filesLock sync.Mutex
	openFiles = map[int]*openFile{}
)

// fileAt starts to track a descriptor. The caller holds filesLock.
func fileAt(fd int) (*openFile, error) {
	file := openFiles[fd]
	if file == nil {
		var st Stat_t
		if err := Fstat(fd, &st); err != nil {
			return nil, err
		}
		file = &openFile{fd: fd, inode: st.Ino}
		openFiles[fd] = file
	} else if file.isClosed {
		return nil, EBADF
	}
	return file, nil
}

// closeFile closes a descriptor. One that is mapped stays open on the node, just as a mapping on Linux refers to the open
// file. Otherwise a new file could get the same inode, and its content would appear in the mapping.
func closeFile(fd int) error {
	filesLock.Lock()
	defer filesLock.Unlock()
	file := openFiles[fd]
	if file == nil {
		return wasi_Close(fd)
	} else if file.isClosed {
		return EBADF
	}
	file.isClosed = true
	if file.hasProcessLock {
		defer closeUnused(file.inode)
	}
	if file.mappings > 0 {
		// An older node has no locks to release.
		fd_advise(int32(fd), processLockTag, 0, adviceUnlock)
		return nil
	}
	delete(openFiles, fd)
	return wasi_Close(fd)
}

// closeUnused closes the descriptors of a file that only this package still has, unless that could end a POSIX lock.
func closeUnused(inode uint64) {
	for _, file := range openFiles {
		if file.inode == inode && file.hasProcessLock && !file.isClosed {
			return
		}
	}
	for fd, file := range openFiles {
		if file.inode == inode && file.isClosed && file.mappings == 0 {
			delete(openFiles, fd)
			wasi_Close(fd)
		}
	}
}

// withWritable opens a file for a call that needs no descriptor on Linux, and so must not end the file's POSIX locks.
func withWritable(path string, use func(*openFile) error) error {
	var st Stat_t
	if err := Stat(path, &st); err != nil {
		return err
	}
	filesLock.Lock()
	defer filesLock.Unlock()
	for _, file := range openFiles {
		if file.inode == st.Ino && file.isSpare {
			return use(file)
		}
	}
	fd, err := wasi_Open(path, O_WRONLY, 0)
	if err != nil {
		return err
	}
	file, err := fileAt(fd)
	if err != nil {
		wasi_Close(fd)
		return err
	}
	file.isClosed = true
	file.isSpare = true
	defer closeUnused(file.inode)
	return use(file)
}

// A fileVersion tells whether a file has changed.
type fileVersion struct {
	inode             uint64
	size              int64
	modified, changed uint64
	kind              Filetype
}

// timestampTickNs exceeds the resolution of Linux's file times, which is at most 10 ms.
const timestampTickNs = 20e6

func versionOf(st *Stat_t) fileVersion {
	return fileVersion{st.Ino, st.Size, st.Mtime, st.Ctime, st.Filetype}
}

// isRecent reports whether another change could still get the same times.
func (v fileVersion) isRecent() bool {
	seconds, nanoseconds := now()
	age := seconds*1e9 + int64(nanoseconds) - int64(max(v.modified, v.changed))
	return -timestampTickNs < age && age < timestampTickNs
}
