// Pipes within the program. Libraries use them to interrupt a select.

package syscall

import "sync"

// pipeBytesMax is the capacity of a pipe on Linux.
const pipeBytesMax = 64 << 10

type memoryPipe struct {
	sync.Mutex
	data []byte
	// isBroken is set once either end is closed.
	isBroken bool
	waiting  map[*func()]bool
}

type pipeEnd struct {
	*memoryPipe
	isWriter bool
}

func newMemoryPipe() *memoryPipe {
	return &memoryPipe{waiting: map[*func()]bool{}}
}

// Pipe stores the descriptors of a new pipe's reading and writing ends.
func Pipe(fds []int) error {
	return Pipe2(fds, 0)
}

func openPipe(fds *[2]int32, flags int) error {
	shared := newMemoryPipe()
	for i := range fds {
		// This only reserves a number.
		fd, err := Open("/dev/null", O_RDONLY, 0)
		if err != nil {
			if i == 1 {
				Close(int(fds[0]))
			}
			return err
		}
		fds[i] = int32(fd)
		setStream(fd, pipeEnd{shared, i == 1}, flags&O_NONBLOCK == 0)
	}
	return nil
}

func (p *memoryPipe) unlockAndWake() {
	defer p.Unlock()
	for wake := range p.waiting {
		(*wake)()
	}
}

func (p pipeEnd) read(into []byte, blocks bool) (int, error) {
	if p.isWriter {
		return 0, EBADF
	}
	if err := p.lockWithInput(blocks); err != nil {
		return 0, err
	}
	defer p.unlockAndWake()
	n := copy(into, p.data)
	p.data = p.data[n:]
	return n, nil
}

// lockWithInput locks the pipe once it has data or is broken.
func (p pipeEnd) lockWithInput(blocks bool) error {
	for p.Lock(); len(p.data) == 0 && !p.isBroken; p.Lock() {
		p.Unlock()
		if !blocks {
			return EAGAIN
		}
		awaitAny(noTimeout, &watched{stream: p, event: pollIn})
	}
	return nil
}

func (p pipeEnd) write(from []byte) (int, error) {
	p.Lock()
	defer p.unlockAndWake()
	n := min(len(from), pipeBytesMax-len(p.data))
	if !p.isWriter {
		return 0, EBADF
	} else if p.isBroken {
		return 0, EPIPE
	} else if n == 0 {
		return 0, EAGAIN
	}
	p.data = append(p.data, from[:n]...)
	return n, nil
}

func (p pipeEnd) watch(event int16, wake func()) func() {
	p.Lock()
	defer p.Unlock()
	hasRoom := p.isWriter && len(p.data) < pipeBytesMax
	if p.isBroken || event == pollIn && !p.isWriter && len(p.data) > 0 || event == pollOut && hasRoom {
		return nil
	}
	p.waiting[&wake] = true
	return func() {
		p.Lock()
		defer p.Unlock()
		delete(p.waiting, &wake)
	}
}

func (p pipeEnd) close() {
	p.Lock()
	defer p.unlockAndWake()
	p.isBroken = true
}
