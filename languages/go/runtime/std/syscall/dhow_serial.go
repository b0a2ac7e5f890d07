// The terminal settings of serial ports. The node passes them to the real device.

package syscall

import (
	"sync"
	"unsafe"
)

const (
	// With this level, the node treats an option as a request of ioctl.
	ioctlLevel = 0x5400
	// These requests of the node return -1 if the port is ready, or else a reply that arrives when it is.
	awaitInput, awaitRoom = 1, 2
	// retryNanoseconds is the pause between checks of a condition for which Linux has no event.
	retryNanoseconds = 2e6
)

//go:wasmimport wasi_snapshot_preview1 sock_setsockopt
func nodeIoctl(fd int32, level, request uint32, argument uintptr, unused uint32) Errno

//go:wasmimport wasi_snapshot_preview1 sock_setsockopt
//go:noescape
func nodeIoctlAt(fd int32, level, request uint32, argument unsafe.Pointer, unused uint32) Errno

// A serialPort is non-blocking on the node, because a wait there would stop all goroutines.
type serialPort struct {
	sync.Mutex
	// fd is -1 once it is closed, because another file may then get its number.
	fd int
	// closed ends the waits, each of which keeps the device open.
	closed pipeEnd
}

var takeOverLock sync.Mutex

// portAt takes over a descriptor if it is a serial port.
func portAt(fd int) (*serialPort, error) {
	takeOverLock.Lock()
	defer takeOverLock.Unlock()
	s, _ := streamAt(fd)
	if port, isPort := s.stream.(*serialPort); isPort {
		return port, nil
	}
	flags, err := fd_fdstat_get_flags(fd)
	if err != nil {
		return nil, err
	}
	port := &serialPort{fd: fd, closed: pipeEnd{memoryPipe: newMemoryPipe()}}
	if _, err := port.settings(); err == ENOPROTOOPT {
		// The agent is older than 0.6.
		return nil, ENOTTY
	} else if err != nil {
		return nil, err
	}
	setStream(fd, port, flags&FDFLAG_NONBLOCK == 0)
	return port, wasi_SetNonblock(fd, true)
}

func controlPort(fd int, request uint32, argument uintptr) error {
	port, err := portAt(fd)
	for err == nil {
		port.Lock()
		errno := nodeIoctl(int32(port.fd), ioctlLevel, request, argument, 0)
		port.Unlock()
		if errno != EAGAIN {
			return errnoErr(errno)
		}
		// The request waits for pending output.
		awaitAny(retryNanoseconds)
	}
	return err
}

func (p *serialPort) request(request uint32, argument unsafe.Pointer) error {
	p.Lock()
	defer p.Unlock()
	return errnoErr(nodeIoctlAt(int32(p.fd), ioctlLevel, request, argument, 0))
}

func (p *serialPort) settings() (line Termios, err error) {
	err = p.request(TCGETS, unsafe.Pointer(&line))
	return line, err
}

// read follows VMIN and VTIME, which Linux ignores for a non-blocking descriptor.
func (p *serialPort) read(into []byte, blocks bool) (done int, err error) {
	if !blocks {
		return p.readNow(into)
	}
	least, timeout := 1, int64(0)
	if line, err := p.settings(); err == nil && line.Lflag&ICANON == 0 {
		least, timeout = int(line.Cc[VMIN]), int64(line.Cc[VTIME])*1e8
	}
	for {
		n, err := p.readNow(into[done:])
		done += n
		input := &watched{stream: p, event: pollIn}
		switch {
		case err == nil && n > 0 && done < min(least, len(into)):
		case err != EAGAIN && done > 0:
			return done, nil
		case err != EAGAIN:
			return 0, err
		case timeout > 0 && (least == 0 || done > 0):
			if awaitAny(timeout, input) == 0 {
				return done, nil
			}
		case timeout == 0 && (done > 0 || len(into) < least):
			// The port is ready only when it has all VMIN bytes.
			awaitAny(retryNanoseconds)
		default:
			awaitAny(noTimeout, input)
		}
	}
}

func (p *serialPort) readNow(into []byte) (int, error) {
	p.Lock()
	defer p.Unlock()
	return wasi_Read(p.fd, into)
}

func (p *serialPort) write(from []byte) (int, error) {
	p.Lock()
	defer p.Unlock()
	return wasi_Write(p.fd, from)
}

func (p *serialPort) watch(event int16, wake func()) func() {
	request, reply := uint32(awaitInput), int32(-1)
	if event == pollOut {
		request = awaitRoom
	}
	ignoreClose := p.closed.watch(pollIn, wake)
	if ignoreClose == nil {
		return nil
	} else if p.request(request, unsafe.Pointer(&reply)) != nil || reply < 0 {
		ignoreClose()
		return nil
	}
	ignoreReply := AfterReply(int(reply), wake)
	return func() {
		ignoreClose()
		ignoreReply()
	}
}

func (p *serialPort) close() {
	p.Lock()
	defer p.Unlock()
	p.fd = -1
	p.closed.close()
}
