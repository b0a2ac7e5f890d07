// The descriptors and watches of inotify. One goroutine polls for all of them.

package syscall

import (
	"sync"
	"unsafe"
)

const (
	// watchesMax is Linux's traditional limit, here for the whole program. Another watch fails with ENOSPC.
	watchesMax = 8192
	// eventBytesMax is Linux's 16,384 events, with short names. Further events become one IN_Q_OVERFLOW.
	eventBytesMax = 16384 * 2 * SizeofInotifyEvent

	scanPauseMinNs = 500e6
	// A pause is also this many times as long as the fastest possible scan, which keeps polling to a small share of the time.
	scanPauseFactor = 20
	// A scan of this many files is short on any node, so its cost is not measured.
	cheapScanFiles = 64

	// Only x/sys/unix declares IN_MASK_CREATE.
	watchMaskCreate = 0x10000000
)

// A notifier is the stream behind an inotify descriptor. Its pipe holds whole events.
type notifier struct {
	pipeEnd
	// watchesLock guards the remaining fields.
	watches   map[int32]*fileWatch
	byInode   map[uint64]*fileWatch
	lastWatch int32
	// pending has the events that the reader cannot see yet.
	pending []fileEvent
}

type fileEvent struct {
	watch        int32
	mask, cookie uint32
	name         string
}

var (
	watchesLock sync.Mutex
	notifiers   = map[*notifier]bool{}
	watchCount  int
	isScanning  bool
)

// openNotifier is inotify_init1.
func openNotifier(flags int) (int, error) {
	if flags&^(IN_NONBLOCK|IN_CLOEXEC) != 0 {
		return 0, EINVAL
	}
	// This only reserves a number, and holds the flag that os.NewFile asks the node for.
	fd, err := Open("/dev/null", O_RDONLY|flags&O_NONBLOCK, 0)
	if err != nil {
		return 0, err
	}
	n := &notifier{pipeEnd: pipeEnd{memoryPipe: newMemoryPipe()}, watches: map[int32]*fileWatch{}, byInode: map[uint64]*fileWatch{}}
	setStream(fd, n, flags&IN_NONBLOCK == 0)
	watchesLock.Lock()
	defer watchesLock.Unlock()
	notifiers[n] = true
	if !isScanning {
		isScanning = true
		go func() {
			for pause := int64(scanPauseMinNs); pause > 0; pause = scanWatches() {
				sleepGoroutine(pause)
			}
		}()
	}
	return fd, nil
}

// scanWatches returns the pause before the next scan, or 0 if no descriptor is left.
func scanWatches() int64 {
	watchesLock.Lock()
	defer watchesLock.Unlock()
	if isScanning = len(notifiers) > 0; !isScanning {
		return 0
	}
	files, sample, hasEvents := 0, "", false
	for n := range notifiers {
		for _, w := range n.watches {
			w.scan()
			files += 1 + len(w.entries)
			sample = w.path
		}
		hasEvents = hasEvents || len(n.pending) > 0
	}
	if hasEvents {
		// The next scan cannot see a change that gets the same times, so that change must precede these events.
		sleepGoroutine(timestampTickNs)
		for n := range notifiers {
			n.publish()
		}
	}
	if files <= cheapScanFiles {
		return scanPauseMinNs
	}
	return max(scanPauseMinNs, scanPauseFactor*int64(files)*statCostNs(sample))
}

// statCostNs returns the best of a few trials, because other goroutines may run during each. For the same reason, the
// duration of a whole scan says little about its cost.
func statCostNs(path string) int64 {
	best := ^timestamp(0)
	for range 5 {
		var began, ended timestamp
		clock_time_get(clockMonotonic, 0, &began)
		versionAt(path)
		clock_time_get(clockMonotonic, 0, &ended)
		best = min(best, ended-began)
	}
	return int64(best)
}

// notifierAt returns the notifier of a descriptor. The caller holds watchesLock.
func notifierAt(fd int) (*notifier, error) {
	s, _ := streamAt(fd)
	if n, isNotifier := s.stream.(*notifier); isNotifier {
		return n, nil
	} else if _, err := fd_fdstat_get_type(fd); err != nil {
		return nil, err
	}
	return nil, EINVAL
}

// addWatch is inotify_add_watch.
func addWatch(fd int, path string, mask uint32) (int, error) {
	watchesLock.Lock()
	defer watchesLock.Unlock()
	n, err := notifierAt(fd)
	if err != nil {
		return 0, err
	} else if mask == 0 || mask&IN_MASK_ADD != 0 && mask&watchMaskCreate != 0 {
		return 0, EINVAL
	}
	w, err := newWatch(n, path, mask)
	if err != nil {
		return 0, err
	}
	old := n.byInode[w.self.inode]
	if old != nil && old.path != w.path {
		// The watched file may be gone, and its inode in use again.
		old.scan()
		n.publish()
		old = n.byInode[w.self.inode]
	}
	switch {
	case old != nil && mask&watchMaskCreate != 0:
		return 0, EEXIST
	case old != nil && mask&IN_MASK_ADD != 0:
		old.mask |= mask
		return int(old.id), nil
	case old != nil:
		old.mask = mask
		return int(old.id), nil
	case watchCount == watchesMax:
		return 0, ENOSPC
	}
	if err := w.start(); err != nil {
		return 0, err
	}
	n.lastWatch++
	w.id = n.lastWatch
	n.watches[w.id] = w
	n.byInode[w.self.inode] = w
	watchCount++
	return int(w.id), nil
}

// removeWatch is inotify_rm_watch.
func removeWatch(fd int, id int32) error {
	watchesLock.Lock()
	defer watchesLock.Unlock()
	n, err := notifierAt(fd)
	if err != nil {
		return err
	} else if n.watches[id] == nil {
		return EINVAL
	}
	n.watches[id].end()
	n.publish()
	return nil
}

// report queues an event, if the watch asks for it.
func (w *fileWatch) report(mask, cookie uint32, name string) {
	if n := w.notifier; n.watches[w.id] == w && w.mask&mask&IN_ALL_EVENTS != 0 {
		n.pending = append(n.pending, fileEvent{w.id, mask, cookie, name})
		if w.mask&IN_ONESHOT != 0 {
			w.end()
		}
	}
}

func (w *fileWatch) end() {
	if n := w.notifier; n.watches[w.id] == w {
		delete(n.watches, w.id)
		delete(n.byInode, w.self.inode)
		watchCount--
		n.pending = append(n.pending, fileEvent{watch: w.id, mask: IN_IGNORED})
	}
}

func (n *notifier) publish() {
	n.Lock()
	defer n.unlockAndWake()
	overflow := fileEvent{watch: -1, mask: IN_Q_OVERFLOW}.appendTo(nil)
	for _, event := range n.pending {
		if len(n.data) < eventBytesMax {
			n.data = event.appendTo(n.data)
		} else if last := n.data[len(n.data)-len(overflow):]; string(last) != string(overflow) {
			n.data = append(n.data, overflow...)
		}
	}
	n.pending = nil
}

// appendTo appends the event in Linux's layout, in which zeros pad the name to a multiple of the header's size.
func (e fileEvent) appendTo(data []byte) []byte {
	header := InotifyEvent{Wd: e.watch, Mask: e.mask, Cookie: e.cookie}
	if e.name != "" {
		header.Len = uint32(len(e.name)/SizeofInotifyEvent+1) * SizeofInotifyEvent
	}
	data = append(data, (*[SizeofInotifyEvent]byte)(unsafe.Pointer(&header))[:]...)
	data = append(data, e.name...)
	return append(data, make([]byte, int(header.Len)-len(e.name))...)
}

func (n *notifier) read(into []byte, blocks bool) (int, error) {
	if err := n.lockWithInput(blocks); err != nil {
		return 0, err
	}
	defer n.Unlock()
	if n.isBroken {
		return 0, EBADF
	}
	end := 0
	for end < len(n.data) {
		next := end + SizeofInotifyEvent + int((*InotifyEvent)(unsafe.Pointer(&n.data[end])).Len)
		if next > len(into) {
			break
		}
		end = next
	}
	if end == 0 {
		return 0, EINVAL
	}
	copy(into, n.data[:end])
	n.data = n.data[end:]
	return end, nil
}

func (n *notifier) close() {
	watchesLock.Lock()
	defer watchesLock.Unlock()
	delete(notifiers, n)
	watchCount -= len(n.watches)
	n.pipeEnd.close()
}

// IsNotifier reports whether a descriptor belongs to inotify.
func IsNotifier(fd int) bool {
	s, _ := streamAt(fd)
	_, isNotifier := s.stream.(*notifier)
	return isNotifier
}

// WatchNotifier calls wake when an inotify descriptor has input, until the function that it returns is called.
func WatchNotifier(fd int, wake func()) func() {
	if s, found := streamAt(fd); found {
		if cancel := s.watch(pollIn, wake); cancel != nil {
			return cancel
		}
	}
	wake()
	return func() {}
}
