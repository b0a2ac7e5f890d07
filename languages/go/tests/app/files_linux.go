package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"github.com/fsnotify/fsnotify"
	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"
)

// eventTimeout is generous, because a Pod polls and the tests share the machine.
const eventTimeout = 20 * time.Second

// shareFiles checks locks, mappings and watches. Each case gets an empty folder, and they wait side by side.
func shareFiles() object {
	results := object{}
	var lock sync.Mutex
	var cases sync.WaitGroup
	for name, test := range map[string]func(folder string) bool{
		"flock": locksFiles, "range locks": locksRanges, "process locks": keepsProcessLocks,
		"mappings": followsWrites, "mapping of a removed file": outlivesFile, "bbolt": storesKeys,
		"watch of a ConfigMap": seesLinkSwap, "inotify": reportsEvents,
	} {
		cases.Go(func() {
			folder := must(os.MkdirTemp("", ""))
			defer os.RemoveAll(folder)
			passes := test(folder)
			lock.Lock()
			defer lock.Unlock()
			results[name] = passes
		})
	}
	cases.Wait()
	return results
}

func create(path string) int {
	return must(unix.Open(path, unix.O_CREAT|unix.O_RDWR, 0o600))
}

func locksFiles(folder string) bool {
	first, second := must(unix.Open(folder, unix.O_RDONLY, 0)), must(unix.Open(folder, unix.O_RDONLY, 0))
	defer unix.Close(second)
	check(errors.Join(syscall.Flock(first, unix.LOCK_SH), unix.Flock(second, unix.LOCK_SH), unix.Flock(second, unix.LOCK_UN)))
	refused := unix.Flock(second, unix.LOCK_EX|unix.LOCK_NB)
	began := time.Now()
	time.AfterFunc(20*time.Millisecond, func() { unix.Close(first) })
	check(unix.Flock(second, unix.LOCK_EX))
	return refused == unix.EWOULDBLOCK && time.Since(began) >= 20*time.Millisecond &&
		unix.Flock(second, 0) == unix.EINVAL && unix.Flock(-1, unix.LOCK_SH) == unix.EBADF
}

func lockRange(fd, command int, kind int16, start, length int64) error {
	return unix.FcntlFlock(uintptr(fd), command, &unix.Flock_t{Type: kind, Start: start, Len: length})
}

// holder returns the kind of lock that keeps a writer from a byte.
func holder(fd int, offset int64) int16 {
	lock := unix.Flock_t{Type: unix.F_WRLCK, Start: offset, Len: 1}
	check(unix.FcntlFlock(uintptr(fd), unix.F_OFD_GETLK, &lock))
	return lock.Type
}

func locksRanges(folder string) bool {
	first, second, reader := create(folder+"/a"), create(folder+"/a"), must(unix.Open(folder+"/a", unix.O_RDONLY, 0))
	defer unix.Close(first)
	defer unix.Close(second)
	defer unix.Close(reader)
	check(unix.Ftruncate(first, 20))
	check(unix.FcntlFlock(uintptr(first), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK, Whence: io.SeekEnd, Len: -10}))
	check(lockRange(first, unix.F_OFD_SETLK, unix.F_RDLCK, 30, 0))
	holders := []int16{holder(second, 9), holder(second, 10), holder(second, 20), holder(second, 1<<40)}
	refused := lockRange(second, unix.F_SETLK, unix.F_RDLCK, 19, 1)
	time.AfterFunc(20*time.Millisecond, func() { lockRange(first, unix.F_OFD_SETLK, unix.F_UNLCK, 0, 0) })
	check(lockRange(second, unix.F_OFD_SETLKW, unix.F_WRLCK, 0, 0))
	return slices.Equal(holders, []int16{unix.F_UNLCK, unix.F_WRLCK, unix.F_UNLCK, unix.F_RDLCK}) && refused == unix.EAGAIN &&
		lockRange(reader, unix.F_SETLK, unix.F_WRLCK, 0, 1) == unix.EBADF && lockRange(first, unix.F_SETLK, unix.F_RDLCK, 1, -2) == unix.EINVAL
}

// keepsProcessLocks checks that a POSIX lock ends when the program closes a descriptor of the file, and only then.
func keepsProcessLocks(folder string) bool {
	path := folder + "/a"
	mapped, locked, probe := create(path), create(path), create(path)
	defer unix.Close(locked)
	defer unix.Close(probe)
	data := must(unix.Mmap(mapped, 0, 1, unix.PROT_READ, unix.MAP_SHARED))
	check(errors.Join(lockRange(locked, unix.F_SETLKW, unix.F_WRLCK, 0, 0), unix.Close(mapped)))
	afterClose := holder(probe, 0)
	check(lockRange(locked, unix.F_SETLK, unix.F_WRLCK, 0, 0))
	check(errors.Join(unix.Munmap(data), os.Truncate(path, 1), unix.Access(path, unix.W_OK)))
	return afterClose == unix.F_UNLCK && holder(probe, 0) == unix.F_WRLCK
}

func followsWrites(folder string) bool {
	path, page := folder+"/a", os.Getpagesize()
	fd := create(path)
	must(unix.Write(fd, []byte("one")))
	first := must(syscall.Mmap(fd, 0, 3*page, unix.PROT_READ, unix.MAP_SHARED))
	defer syscall.Munmap(first)
	second := must(unix.Mmap(fd, int64(page), page, unix.PROT_READ, unix.MAP_SHARED))
	defer unix.Munmap(second)
	check(errors.Join(unix.Close(fd), unix.Madvise(first, unix.MADV_RANDOM), unix.Msync(first, unix.MS_SYNC)))
	appender := must(os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0))
	defer appender.Close()
	writer := must(os.OpenFile(path, os.O_WRONLY, 0))
	defer writer.Close()
	_, unreadable := unix.Mmap(int(writer.Fd()), 0, 1, unix.PROT_READ, unix.MAP_SHARED)

	must(appender.WriteString("two"))
	must(writer.WriteAt([]byte("ab"), int64(page-1)))
	seen := string(first[:6]) + string(first[page-1:page+1]) + string(second[:1])
	check(os.Truncate(path, 4))
	seen += string(first[:6])
	check(os.WriteFile(path, []byte("x"), 0o600))
	return seen+string(first[:2]) == "onetwoabbonet\x00\x00x\x00" && unreadable == unix.EACCES
}

func outlivesFile(folder string) bool {
	fd := create(folder + "/a")
	must(unix.Write(fd, []byte("old")))
	data := must(unix.Mmap(fd, 0, 3, unix.PROT_READ, unix.MAP_SHARED))
	defer unix.Munmap(data)
	check(errors.Join(unix.Close(fd), os.Remove(folder+"/a"), os.WriteFile(folder+"/a", []byte("new"), 0o600)))
	return string(data) == "old"
}

func storesKeys(folder string) bool {
	path, value := folder+"/a", bytes.Repeat([]byte("v"), 100_000)
	db := must(bbolt.Open(path, 0o600, nil))
	check(db.Update(func(tx *bbolt.Tx) error { return must(tx.CreateBucket([]byte("b"))).Put([]byte("k"), value) }))
	_, refused := bbolt.Open(path, 0o600, &bbolt.Options{Timeout: time.Millisecond})
	check(db.Close())
	db = must(bbolt.Open(path, 0o600, nil))
	defer db.Close()
	tx := must(db.Begin(false))
	defer tx.Rollback()
	return errors.Is(refused, bbolt.ErrTimeout) && bytes.Equal(tx.Bucket([]byte("b")).Get([]byte("k")), value) && <-tx.Check() == nil
}

// seesLinkSwap updates a folder as the node updates a ConfigMap's.
func seesLinkSwap(folder string) bool {
	publish := func(generation string) {
		check(os.Mkdir(folder+"/"+generation, 0o700))
		check(os.WriteFile(folder+"/"+generation+"/key", []byte(generation), 0o600))
		check(os.Symlink(generation, folder+"/..data_tmp"))
		check(os.Rename(folder+"/..data_tmp", folder+"/..data"))
	}
	publish("..gen1")
	check(os.Symlink("..data/key", folder+"/key"))
	ofFile, ofFolder := must(fsnotify.NewWatcher()), must(fsnotify.NewWatcher())
	defer ofFile.Close()
	defer ofFolder.Close()
	check(errors.Join(ofFile.Add(folder+"/key"), ofFolder.Add(folder)))
	publish("..gen2")
	check(os.RemoveAll(folder + "/..gen1"))
	return sees(ofFile, "CHMOD key", "REMOVE key") && sees(ofFolder, "CREATE ..gen2", "CREATE ..data", "REMOVE ..gen1")
}

// sees reports whether the events arrive in this order. Polling may miss those of the temporary link.
func sees(watcher *fsnotify.Watcher, events ...string) bool {
	for len(events) > 0 {
		select {
		case event := <-watcher.Events:
			if name := filepath.Base(event.Name); fmt.Sprint(event.Op, " ", name) == events[0] {
				events = events[1:]
			} else if name != "..data_tmp" {
				return false
			}
		case <-time.After(eventTimeout):
			return false
		}
	}
	return true
}

func reportsEvents(folder string) bool {
	check(errors.Join(os.WriteFile(folder+"/a", []byte("1"), 0o600), os.WriteFile(folder+"/b", []byte("1"), 0o600)))
	fd := must(unix.InotifyInit1(unix.IN_NONBLOCK))
	file := os.NewFile(uintptr(fd), "inotify")
	defer file.Close()
	watch := must(unix.InotifyAddWatch(fd, folder, unix.IN_MOVE))
	isSame := must(unix.InotifyAddWatch(fd, folder+"/.", unix.IN_MODIFY|unix.IN_MASK_ADD)) == watch
	_, missing := unix.InotifyAddWatch(fd, folder+"/missing", unix.IN_MODIFY)
	buffer := make([]byte, 32)
	check(file.SetReadDeadline(time.Now().Add(time.Millisecond)))
	_, late := file.Read(buffer)
	check(file.SetReadDeadline(time.Now().Add(eventTimeout)))

	// The size stays the same, and so may the times.
	written := must(unix.Open(folder+"/b", unix.O_WRONLY, 0))
	check(os.Rename(folder+"/a", folder+"/c"))
	must(unix.Write(written, []byte("2")))
	check(unix.Close(written))
	isReady := must(unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, int(eventTimeout.Milliseconds()))) == 1
	_, short := unix.Read(fd, buffer[:unix.SizeofInotifyEvent])
	next := func(mask uint32, name string) bool {
		text := buffer[unix.SizeofInotifyEvent:must(file.Read(buffer))]
		event := (*unix.InotifyEvent)(unsafe.Pointer(&buffer[0]))
		return int(event.Wd) == watch && event.Mask == mask && unix.ByteSliceToString(text) == name
	}
	hasEvents := next(unix.IN_MOVED_FROM, "a") && next(unix.IN_MOVED_TO, "c") && next(unix.IN_MODIFY, "b")
	must(unix.InotifyRmWatch(fd, uint32(watch)))
	return isSame && missing == unix.ENOENT && os.IsTimeout(late) && isReady && short == unix.EINVAL && hasEvents && next(unix.IN_IGNORED, "")
}

// limitsWatches reports whether a Pod refuses ten thousand watches at its limit.
func limitsWatches() bool {
	const side, limit = 100, 8192
	// Each further folder in a path costs a call to the node.
	path := func(i int) string { return fmt.Sprint("/tmp/watched", i) }
	for i := range side {
		check(os.WriteFile(path(i), nil, 0o600))
		defer os.Remove(path(i))
	}
	for i := range side {
		fd := must(unix.InotifyInit())
		defer unix.Close(fd)
		for j := range side {
			if _, err := unix.InotifyAddWatch(fd, path(j), unix.IN_MODIFY); err != nil {
				return err == unix.ENOSPC && i*side+j == limit
			}
		}
	}
	return false
}
