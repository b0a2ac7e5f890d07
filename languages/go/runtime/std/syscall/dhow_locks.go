// File locks. The node holds them, and takes each request as advice with an offset that no file has.

package syscall

import "sync"

const (
	// The offset of a flock request spells "dhowlock". Its length selects the operation.
	wholeLockOffset                          = 0x64686f776c6f636b
	wholeShared, wholeExclusive, wholeUnlock = 8, 9, 10

	// The offset of a request for a range is a tag and the range's start. Its advice selects the operation.
	rangeStartLimit                       = 1 << 48
	processLockTag                        = 0x6c6b * rangeStartLimit
	descriptionLockTag                    = 0x6f66 * rangeStartLimit
	adviceUnlock, adviceRead, adviceWrite = 0, 1, 2
	adviceTestRead, adviceTestWrite       = 3, 4

	// Only x/sys/unix declares F_OFD_GETLK, F_OFD_SETLK and F_OFD_SETLKW.
	ofdGetLock, ofdSetLock, ofdAwaitLock = 36, 37, 38

	// The node never waits for a lock. The pause between two attempts doubles within these bounds.
	lockPauseMinNs, lockPauseMaxNs = 1e6, 32e6
)

//go:wasmimport wasi_snapshot_preview1 fd_advise
func fd_advise(fd int32, offset, length uint64, advice uint32) Errno

type lockRequest struct {
	offset, length uint64
	advice         uint32
	waits          bool
}

var oldNodeNotice sync.Once

// lockWhole is flock.
func lockWhole(fd, how int) error {
	request := lockRequest{offset: wholeLockOffset, waits: how&LOCK_NB == 0}
	switch how &^ LOCK_NB {
	case LOCK_SH:
		request.length = wholeShared
	case LOCK_EX:
		request.length = wholeExclusive
	case LOCK_UN:
		request.length = wholeUnlock
	default:
		return EINVAL
	}
	return request.send(fd)
}

// lockRange is fcntl with one of its commands for locks.
func lockRange(fd int, command uintptr, lock *Flock_t) error {
	if lock == nil {
		return EFAULT
	}
	start, length, err := rangeOf(fd, lock)
	if err != nil {
		return err
	}
	request := lockRequest{offset: processLockTag | uint64(start), length: uint64(length)}
	request.waits = command == F_SETLKW || command == ofdAwaitLock
	if command >= ofdGetLock {
		if lock.Pid != 0 {
			return EINVAL
		}
		request.offset = descriptionLockTag | uint64(start)
	}
	isTest := command == F_GETLK || command == ofdGetLock
	switch {
	case lock.Type == F_RDLCK && isTest:
		request.advice = adviceTestRead
	case lock.Type == F_WRLCK && isTest:
		request.advice = adviceTestWrite
	case lock.Type == F_RDLCK:
		request.advice = adviceRead
	case lock.Type == F_WRLCK:
		request.advice = adviceWrite
	case lock.Type != F_UNLCK || isTest:
		return EINVAL
	}
	err = request.send(fd)
	if isTest && err == nil {
		lock.Type = F_UNLCK
	} else if isTest && err == EAGAIN {
		// The node names neither the holder nor its range. Only a writer also keeps readers out.
		*lock = Flock_t{Type: F_WRLCK, Start: start, Len: length}
		if request.advice == adviceTestWrite {
			request.advice = adviceTestRead
			if request.send(fd) == nil {
				lock.Type = F_RDLCK
			}
		}
		return nil
	}
	return err
}

// rangeOf returns a lock's absolute start, and a length that is not negative.
func rangeOf(fd int, lock *Flock_t) (start, length int64, err error) {
	switch lock.Whence {
	case WHENCE_SET:
	case WHENCE_CUR:
		start, err = Seek(fd, 0, WHENCE_CUR)
	case WHENCE_END:
		var st Stat_t
		err = Fstat(fd, &st)
		start = st.Size
	default:
		err = EINVAL
	}
	if err != nil {
		return 0, 0, err
	}
	start += lock.Start
	length = lock.Len
	if start >= 0 && length < 0 {
		start += length
		length = -length
	}
	if start < 0 || start >= rangeStartLimit {
		return 0, 0, EINVAL
	} else if length-1 > endOfFile-start {
		return 0, 0, EOVERFLOW
	}
	return start, length, nil
}

// send fails with EAGAIN if another owner holds the lock, unless the request waits.
func (r lockRequest) send(fd int) error {
	filesLock.Lock()
	defer filesLock.Unlock()
	file, err := fileAt(fd)
	if err != nil {
		return err
	}
	for pause := int64(lockPauseMinNs); ; pause = min(2*pause, lockPauseMaxNs) {
		if err := r.try(file); err != EAGAIN || !r.waits {
			return err
		}
		filesLock.Unlock()
		sleepGoroutine(pause)
		filesLock.Lock()
		if file.isClosed {
			// Another file may have its number by now.
			return EBADF
		}
	}
}

func (r lockRequest) try(file *openFile) error {
	isWhole := r.offset == wholeLockOffset
	if isWhole {
		// A conversion releases the old lock, even if it fails.
		file.isExclusive = false
	}
	switch errno := fd_advise(int32(file.fd), r.offset, r.length, r.advice); {
	case errno == EBUSY:
		return EAGAIN
	case errno != EALREADY:
		return lockFailure(file.fd, errno, isWhole)
	case isWhole && r.length == wholeUnlock, !isWhole && r.advice != adviceRead && r.advice != adviceWrite:
		return nil
	}
	if r.offset&^(rangeStartLimit-1) == processLockTag {
		file.hasProcessLock = true
	}
	// The last holder may have written to any mapped file, since a lock often has a file of its own.
	err := refreshMappings()
	if isWhole {
		file.isExclusive = err == nil && r.length == wholeExclusive
	}
	return err
}

// lockFailure interprets an answer that neither grants nor refuses a lock.
func lockFailure(fd int, errno Errno, isWhole bool) error {
	kind, _ := fd_fdstat_get_type(fd)
	// An older node takes the request for real advice, which it refuses for a directory.
	isAdvice := errno == 0 || errno == EINVAL || errno == EBADF && isWhole && kind == FILETYPE_DIRECTORY
	if !isAdvice {
		return errno
	}
	// Libraries probe for a kind of lock on standard input.
	if kind == FILETYPE_REGULAR_FILE || kind == FILETYPE_DIRECTORY {
		oldNodeNotice.Do(func() { wasi_Write(Stderr, []byte("dhow: file locks need a node with Dhow 0.7 or later\n")) })
	}
	return ENOLCK
}
