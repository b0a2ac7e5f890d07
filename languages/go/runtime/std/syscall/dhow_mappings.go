// Read-only mappings of files. WebAssembly cannot map, so each is a copy that the program's own changes keep current.

package syscall

import (
	"runtime"
	"sync/atomic"
	"unsafe"
)

const (
	// mappingPageBytes is also the result of Getpagesize.
	mappingPageBytes = 4096
	// mappingBytesMax is half of the address space. A longer mapping fails with ENOMEM.
	mappingBytesMax = 2 << 30
	// unmappedBytesMax is how much ended mappings may hold before the next one waits for a garbage collection.
	unmappedBytesMax = 16 << 20
	// endOfFile is the largest offset.
	endOfFile = 1<<63 - 1
)

type fileMapping struct {
	file   *openFile
	offset int64
	// data is on Go's heap. Programs keep pointers into a mapping that has ended, and the collector would crash on
	// them if other memory became part of the heap later.
	data []byte
	// filled is the number of bytes that may differ from zero.
	filled int64
	// loaded is the version that was last read whole, or zero if the file may have changed without getting a new one.
	loaded fileVersion
}

var (
	fileMappings = map[uintptr]*fileMapping{}
	// hasMappings spares the writes of most programs all further work.
	hasMappings   atomic.Bool
	unmappedBytes int
)

// mapFile is mmap. Nothing could notice a write to memory, so it refuses every mapping that allows one.
func mapFile(length uintptr, protection, flags, fd int, offset int64) (int, error) {
	if protection != PROT_READ || flags&(MAP_ANONYMOUS|MAP_FIXED) != 0 {
		return 0, ENOSYS
	} else if length == 0 || offset < 0 || offset%mappingPageBytes != 0 || flags&(MAP_SHARED|MAP_PRIVATE) == 0 {
		return 0, EINVAL
	} else if length > mappingBytesMax {
		return 0, ENOMEM
	} else if offset > endOfFile-mappingBytesMax {
		return 0, EOVERFLOW
	}
	filesLock.Lock()
	defer filesLock.Unlock()
	var stat fdstat
	if errno := fd_fdstat_get(int32(fd), &stat); errno != 0 {
		return 0, errno
	} else if stat.filetype != FILETYPE_REGULAR_FILE {
		return 0, ENODEV
	} else if stat.rightsBase&RIGHT_FD_READ == 0 {
		return 0, EACCES
	}
	file, err := fileAt(fd)
	if err != nil {
		return 0, err
	}
	if unmappedBytes >= unmappedBytesMax {
		// Memory never shrinks, and the collector would start only after the allocation had grown it.
		unmappedBytes = 0
		runtime.GC()
	}
	// A write that ends from now on waits for filesLock, and then finds this mapping.
	hasMappings.Store(true)
	m := &fileMapping{file: file, offset: offset, data: make([]byte, wholePages(length))}
	if err := m.refresh(); err != nil {
		return 0, err
	}
	address := uintptr(unsafe.Pointer(&m.data[0]))
	fileMappings[address] = m
	file.mappings++
	return int(address), nil
}

func wholePages(length uintptr) uintptr {
	return (length + mappingPageBytes - 1) &^ (mappingPageBytes - 1)
}

// unmapFile is munmap for a whole mapping.
func unmapFile(address, length uintptr) error {
	filesLock.Lock()
	defer filesLock.Unlock()
	m := fileMappings[address]
	if m == nil || wholePages(length) != uintptr(len(m.data)) {
		return EINVAL
	}
	delete(fileMappings, address)
	hasMappings.Store(len(fileMappings) > 0)
	unmappedBytes += len(m.data)
	m.file.mappings--
	closeUnused(m.file.inode)
	return nil
}

// adviseMapping is madvise, mlock, munlock and msync. A mapping is always in memory, so only msync has flags that matter.
func adviseMapping(address, length uintptr, syncFlags int) error {
	filesLock.Lock()
	defer filesLock.Unlock()
	if length == 0 {
		return nil
	}
	for start, m := range fileMappings {
		size := uintptr(len(m.data))
		if address < start || length > size || address-start > size-length {
			continue
		}
		if syncFlags&MS_INVALIDATE != 0 {
			if err := m.refresh(); err != nil {
				return err
			}
		}
		if syncFlags&MS_SYNC != 0 {
			return Fsync(m.file.fd)
		}
		return nil
	}
	return ENOSYS
}

// refreshMappings reads what others have written. The caller holds filesLock.
func refreshMappings() error {
	for _, m := range fileMappings {
		// A store that has its file to itself would otherwise be read again whenever the program takes any lock.
		if !m.file.isExclusive {
			if err := m.refresh(); err != nil {
				return err
			}
		}
	}
	return nil
}

func (m *fileMapping) refresh() error {
	var st Stat_t
	if err := Fstat(m.file.fd, &st); err != nil {
		return err
	}
	version := versionOf(&st)
	if version == m.loaded {
		return nil
	} else if version.isRecent() {
		version = fileVersion{}
	}
	err := m.load(0, endOfFile)
	if err == nil {
		m.loaded = version
	}
	return err
}

// load reads the part of a range of the file that is mapped. What lies beyond the file's end becomes zero.
func (m *fileMapping) load(from, to int64) error {
	from = max(from-m.offset, 0)
	to = min(to-m.offset, int64(len(m.data)))
	for from < to {
		n, err := Pread(m.file.fd, m.data[from:to], m.offset+from)
		if err != nil {
			return err
		} else if n == 0 {
			clear(m.data[min(from, m.filled):m.filled])
			m.filled = min(from, m.filled)
			break
		}
		from += int64(n)
		m.filled = max(from, m.filled)
	}
	return nil
}

// loadMappings updates the mappings of a file after a change. It reads the range back instead of copying what was
// written, so the order in which concurrent writers get here does not matter.
func (file *openFile) loadMappings(from, to int64) error {
	for _, m := range fileMappings {
		if m.file.inode == file.inode {
			if err := m.load(from, to); err != nil {
				return err
			}
		}
	}
	return nil
}

// afterChange runs an update if the descriptor's file is mapped.
func afterChange(fd int, update func(*openFile) error) error {
	if !hasMappings.Load() {
		return nil
	}
	filesLock.Lock()
	defer filesLock.Unlock()
	file, err := fileAt(fd)
	if err != nil || file.inode == 0 {
		return err
	}
	for _, m := range fileMappings {
		if m.file.inode == file.inode {
			return update(file)
		}
	}
	return nil
}

func writeFile(fd int, p []byte) (int, error) {
	n, err := wasi_Write(fd, p)
	if err != nil {
		return n, err
	}
	return n, afterChange(fd, func(file *openFile) error {
		end, err := Seek(fd, 0, WHENCE_CUR)
		if err != nil {
			return err
		}
		return file.loadMappings(end-int64(n), end)
	})
}

// Pwrite writes to a file at an offset.
func Pwrite(fd int, p []byte, offset int64) (int, error) {
	n, err := wasi_Pwrite(fd, p, offset)
	if err != nil {
		return n, err
	}
	return n, afterChange(fd, func(file *openFile) error { return file.loadMappings(offset, offset+int64(n)) })
}

// Ftruncate sets the size of an open file.
func Ftruncate(fd int, length int64) error {
	if err := wasi_Ftruncate(fd, length); err != nil {
		return err
	}
	return afterChange(fd, func(file *openFile) error { return file.loadMappings(length, endOfFile) })
}

// Truncate sets the size of a file.
func Truncate(path string, length int64) error {
	return withWritable(path, func(file *openFile) error {
		if err := wasi_Ftruncate(file.fd, length); err != nil {
			return err
		}
		return file.loadMappings(length, endOfFile)
	})
}

// openat is what Open and Openat end in.
func openat(directory int32, path *byte, length size, flags int, mode uint32) (int, error) {
	fd, err := wasi_openat(directory, path, length, flags, mode)
	if err != nil || flags&O_TRUNC == 0 {
		return fd, err
	}
	if err := afterChange(fd, func(file *openFile) error { return file.loadMappings(0, endOfFile) }); err != nil {
		closeFile(fd)
		return -1, err
	}
	return fd, nil
}
