// Blocking calls on serial ports, pipes and inotify descriptors. They block only their goroutine, as they do on Linux.

package syscall

import (
	"sync"
	"unsafe"
)

// Package os sets these. Each calls wake once, unless the function that it returns is called first.
var (
	AfterTimeout func(nanoseconds int64, wake func()) func()
	AfterReply   func(fd int, wake func()) func()
)

const (
	noTimeout = -1
	// The events of poll.
	pollIn, pollOut = 1, 4
)

// A stream is a descriptor whose waiting this package does itself.
type stream interface {
	read(p []byte, blocks bool) (int, error)
	// write takes as much as there is room for.
	write(p []byte) (int, error)
	// watch returns nil if the event has occurred. Otherwise it behaves like AfterReply.
	watch(event int16, wake func()) func()
	close()
}

type openStream struct {
	stream
	blocks bool
}

var (
	streamsLock sync.Mutex
	streams     = map[int]openStream{}
)

func streamAt(fd int) (openStream, bool) {
	streamsLock.Lock()
	defer streamsLock.Unlock()
	s, found := streams[fd]
	return s, found
}

func setStream(fd int, s stream, blocks bool) {
	streamsLock.Lock()
	defer streamsLock.Unlock()
	if s == nil {
		delete(streams, fd)
	} else {
		streams[fd] = openStream{s, blocks}
	}
}

// Open opens a file. Go's own function ignores O_NONBLOCK, which matters only for devices.
func Open(path string, flags int, mode uint32) (int, error) {
	fd, err := wasi_Open(path, flags, mode)
	if err == nil && len(path) > 5 && path[:5] == "/dev/" {
		// Both calls fail harmlessly for files of other kinds.
		portAt(fd)
		if flags&O_NONBLOCK != 0 {
			SetNonblock(fd, true)
		}
	}
	return fd, err
}

// Read reads from a descriptor.
func Read(fd int, p []byte) (int, error) {
	if s, found := streamAt(fd); found && len(p) > 0 {
		// With this copy, the buffers of all other reads can stay on the stack.
		buffer := make([]byte, min(len(p), pipeBytesMax))
		n, err := s.read(buffer, s.blocks)
		return copy(p, buffer[:n]), err
	}
	return wasi_Read(fd, p)
}

// Write writes to a descriptor.
func Write(fd int, p []byte) (done int, err error) {
	s, found := streamAt(fd)
	if !found {
		return writeFile(fd, p)
	}
	for rest := append([]byte(nil), p...); len(rest) > 0; {
		n, err := s.write(rest)
		if err == nil {
			done, rest = done+n, rest[n:]
		} else if err == EAGAIN && s.blocks {
			awaitAny(noTimeout, &watched{stream: s, event: pollOut})
		} else if done > 0 {
			break
		} else {
			return 0, err
		}
	}
	return done, nil
}

// Close closes a descriptor.
func Close(fd int) error {
	if s, found := streamAt(fd); found {
		setStream(fd, nil, false)
		s.close()
	}
	return closeFile(fd)
}

// SetNonblock selects whether reads and writes fail with EAGAIN instead of waiting.
func SetNonblock(fd int, nonblocking bool) error {
	if s, found := streamAt(fd); found {
		setStream(fd, s.stream, !nonblocking)
		return nil
	}
	return wasi_SetNonblock(fd, nonblocking)
}

type watched struct {
	stream
	event   int16
	isReady bool
}

// awaitAny waits for the first event or the timeout, and returns the number of events.
func awaitAny(nanoseconds int64, all ...*watched) (count int) {
	woken, expired := make(chan bool, 1), make(chan bool)
	wake := func() {
		select {
		case woken <- true:
		default:
		}
	}
	if nanoseconds > 0 {
		defer AfterTimeout(nanoseconds, func() { close(expired) })()
	}
	for isLast := false; !isLast; {
		var cancels []func()
		for _, w := range all {
			if cancel := w.watch(w.event, wake); cancel != nil {
				cancels = append(cancels, cancel)
			} else {
				w.isReady = true
				count++
			}
		}
		if isLast = count > 0 || nanoseconds == 0; !isLast {
			select {
			case <-woken:
			case <-expired:
				nanoseconds = 0
			}
		}
		for _, cancel := range cancels {
			cancel()
		}
	}
	return count
}

// watchable returns the stream of a descriptor for select and poll, which know no other kinds of descriptors.
func watchable(fd int) (stream, error) {
	if s, found := streamAt(fd); found {
		return s, nil
	} else if port, err := portAt(fd); err == nil {
		return port, nil
	} else if err == EBADF {
		return nil, err
	}
	return nil, ENOSYS
}

func timeoutOf(timeout *Timespec) int64 {
	if timeout == nil {
		return noTimeout
	}
	return timeout.Nano()
}

// A descriptorSet has the layout of FdSet.
type descriptorSet [16]uint64

func selectStreams(limit int, readable, writable, failed *descriptorSet, timeout *Timespec) (int, error) {
	if limit < 0 || limit > 1024 {
		return 0, EINVAL
	}
	var all []*watched
	var fds []int
	sets := map[int16]*descriptorSet{pollIn: readable, pollOut: writable}
	for event, set := range sets {
		for fd := 0; set != nil && fd < limit; fd++ {
			if set[fd/64]>>(fd%64)&1 != 0 {
				s, err := watchable(fd)
				if err != nil {
					return 0, err
				}
				all, fds = append(all, &watched{stream: s, event: event}), append(fds, fd)
			}
		}
	}
	count := awaitAny(timeoutOf(timeout), all...)
	for i, w := range all {
		if !w.isReady {
			sets[w.event][fds[i]/64] &^= 1 << (fds[i] % 64)
		}
	}
	if failed != nil {
		clear(failed[:])
	}
	return count, nil
}

type pollRequest struct {
	fd               int32
	wanted, occurred int16
}

func pollStreams(first *pollRequest, length int, timeout *Timespec) (count int, err error) {
	var all []*watched
	var owners []*pollRequest
	requests := unsafe.Slice(first, length)
	for i, request := range requests {
		requests[i].occurred = 0
		if request.fd < 0 {
			continue
		}
		s, err := watchable(int(request.fd))
		if err != nil {
			return 0, err
		}
		for _, event := range []int16{pollIn, pollOut} {
			if request.wanted&event != 0 {
				all, owners = append(all, &watched{stream: s, event: event}), append(owners, &requests[i])
			}
		}
	}
	awaitAny(timeoutOf(timeout), all...)
	for i, w := range all {
		if w.isReady {
			if owners[i].occurred == 0 {
				count++
			}
			owners[i].occurred |= w.event
		}
	}
	return count, nil
}
