// Derives the events of inotify from the difference between two scans of a file or a directory.

package syscall

import (
	"internal/stringslite"
	"slices"
	"unsafe"
)

const (
	// pathLinksMax is Linux's limit on the symbolic links in a path.
	pathLinksMax = 40
	// listingBufferBytes holds at least one entry with the longest name.
	listingBufferBytes = 8192
)

// A fileWatch has a path instead of a descriptor, because a container has fewer descriptors than watches.
type fileWatch struct {
	notifier *notifier
	id       int32
	mask     uint32
	// path has no symbolic links, because a watch stays with its file when a link to the file changes.
	path    string
	self    scannedFile
	entries map[string]*scannedFile
	// listed is the version of the directory whose names are in entries, or zero if they may have changed since.
	listed fileVersion
}

type scannedFile struct {
	fileVersion
	// isBeingWritten is set from a change of the content until a scan finds no further one.
	isBeingWritten bool
}

// lastCookie connects the two events of a rename. watchesLock guards it.
var lastCookie uint32

func newWatch(n *notifier, path string, mask uint32) (*fileWatch, error) {
	if path == "" {
		return nil, ENOENT
	}
	for attempt := 0; ; attempt++ {
		real, version, err := followLinks(path, mask&IN_DONT_FOLLOW == 0)
		if err == ENOENT && attempt == 0 {
			// The update of a ConfigMap may have removed a link's target between two steps.
			continue
		} else if err == nil && mask&IN_ONLYDIR != 0 && version.kind != FILETYPE_DIRECTORY {
			err = ENOTDIR
		}
		return &fileWatch{notifier: n, mask: mask, path: real, self: scannedFile{fileVersion: version}}, err
	}
}

// start records a directory's entries. When it returns, every change gets other times than those recorded.
func (w *fileWatch) start() (err error) {
	if w.entries, err = w.scanEntries(); err != nil {
		return err
	}
	isRecent := w.self.isRecent()
	for _, entry := range w.entries {
		isRecent = isRecent || entry.isRecent()
	}
	if isRecent {
		sleepGoroutine(timestampTickNs)
	}
	return nil
}

// scan reports what has changed. After an unexpected error, such as a lack of descriptors, the next scan catches up.
func (w *fileWatch) scan() {
	current, err := versionAt(w.path)
	if isAbsent(err) || err == nil && !current.continues(w.self.fileVersion) {
		w.followOrEnd()
		return
	} else if err != nil {
		return
	}
	w.compare(&w.self, current, "")
	if entries, err := w.scanEntries(); err == nil && entries != nil {
		w.compareEntries(entries)
	}
}

// followOrEnd handles a file that is no longer at its path. It looks for a new name only in the same directory.
func (w *fileWatch) followOrEnd() {
	directory := joinPath(w.path, "..")
	names, err := listInodes(directory)
	if err != nil && !isAbsent(err) {
		return
	}
	for name, inode := range names {
		if path := joinPath(directory, name); inode == w.self.inode {
			if current, err := versionAt(path); err == nil && current.isRenamed(w.self.fileVersion) {
				w.path = path
				w.self.fileVersion = current
				w.report(IN_MOVE_SELF, 0, "")
				return
			}
		}
	}
	if w.self.kind == FILETYPE_DIRECTORY {
		w.compareEntries(nil)
	} else {
		// The count of its links has changed.
		w.report(IN_ATTRIB, 0, "")
	}
	w.report(IN_DELETE_SELF, 0, "")
	w.end()
}

// compare reports the changes of a file that has kept its name, and records its current version.
func (w *fileWatch) compare(file *scannedFile, current fileVersion, name string) {
	isModified := current.modified != file.modified || current.size != file.size
	switch {
	case isModified && current.kind == FILETYPE_REGULAR_FILE:
		w.report(IN_MODIFY, 0, name)
		file.isBeingWritten = true
	case !isModified && current.changed != file.changed:
		w.report(IN_ATTRIB|current.directoryFlag(), 0, name)
	case file.isBeingWritten:
		w.report(IN_CLOSE_WRITE, 0, name)
		file.isBeingWritten = false
	}
	file.fileVersion = current
}

// compareEntries reports renames, then new names, then other changes, then removals. The update of a ConfigMap has
// this order too.
func (w *fileWatch) compareEntries(current map[string]*scannedFile) {
	var added, changed, vacated []string
	for name, file := range current {
		if old := w.entries[name]; old == nil || !file.continues(old.fileVersion) {
			added = append(added, name)
		} else if *old != *file {
			changed = append(changed, name)
		}
	}
	for name, old := range w.entries {
		if file := current[name]; file == nil || !file.continues(old.fileVersion) {
			vacated = append(vacated, name)
		}
	}
	slices.Sort(added)
	slices.Sort(changed)
	slices.Sort(vacated)

	var replaced []string
	for _, name := range w.reportRenames(vacated, added, current) {
		file := current[name]
		if w.entries[name] != nil {
			replaced = append(replaced, name)
		} else {
			w.reportCreation(name, file)
		}
	}
	for _, name := range replaced {
		// Most often, a temporary file has been renamed.
		if file := current[name]; w.mask&IN_MOVED_TO != 0 {
			lastCookie++
			w.report(IN_MOVED_TO|file.directoryFlag(), lastCookie, name)
		} else {
			w.report(IN_DELETE|w.entries[name].directoryFlag(), 0, name)
			w.reportCreation(name, file)
		}
	}
	for _, name := range changed {
		w.compare(w.entries[name], current[name].fileVersion, name)
		current[name] = w.entries[name]
	}
	for _, name := range vacated {
		if old := w.entries[name]; old != nil && current[name] == nil {
			w.report(IN_DELETE|old.directoryFlag(), 0, name)
		}
	}
	w.entries = current
}

// reportRenames removes the renamed files from the recorded entries, and returns the added names that remain.
func (w *fileWatch) reportRenames(vacated, added []string, current map[string]*scannedFile) (remaining []string) {
	oldNames := map[uint64]string{}
	for _, name := range vacated {
		oldNames[w.entries[name].inode] = name
	}
	newNames := map[string]string{}
	for _, name := range added {
		file := current[name]
		if old, found := oldNames[file.inode]; found && file.isRenamed(w.entries[old].fileVersion) {
			newNames[old] = name
			file.isBeingWritten = w.entries[old].isBeingWritten
			delete(oldNames, file.inode)
		} else {
			remaining = append(remaining, name)
		}
	}
	var rename func(old string)
	rename = func(old string) {
		if name, found := newNames[old]; found {
			delete(newNames, old)
			// As when logs are rotated, the file that had the new name moves first.
			rename(name)
			lastCookie++
			w.report(IN_MOVED_FROM|current[name].directoryFlag(), lastCookie, old)
			w.report(IN_MOVED_TO|current[name].directoryFlag(), lastCookie, name)
			delete(w.entries, old)
		}
	}
	for _, name := range vacated {
		rename(name)
	}
	return remaining
}

func (w *fileWatch) reportCreation(name string, file *scannedFile) {
	w.report(IN_CREATE|file.directoryFlag(), 0, name)
	file.isBeingWritten = file.kind == FILETYPE_REGULAR_FILE
	if file.isBeingWritten && file.size > 0 {
		w.report(IN_MODIFY, 0, name)
	}
}

// scanEntries returns the current entries of a directory, and nil for another file.
func (w *fileWatch) scanEntries() (map[string]*scannedFile, error) {
	if w.self.kind != FILETYPE_DIRECTORY {
		return nil, nil
	}
	entries := make(map[string]*scannedFile, len(w.entries))
	listed := w.self.fileVersion
	if listed == w.listed {
		for name := range w.entries {
			entries[name] = nil
		}
	} else {
		if listed.isRecent() {
			listed = fileVersion{}
		}
		names, err := listInodes(w.path)
		if err != nil {
			return nil, err
		}
		for name := range names {
			entries[name] = nil
		}
	}
	for name := range entries {
		if version, err := versionAt(w.path + "/" + name); err == nil {
			entries[name] = &scannedFile{fileVersion: version}
		} else if isAbsent(err) {
			delete(entries, name)
		} else {
			return nil, err
		}
	}
	w.listed = listed
	return entries, nil
}

// continues reports whether this is a later version of a file at the same path. A removed file's inode is soon used
// again, but a symbolic link at least cannot be written.
func (v fileVersion) continues(old fileVersion) bool {
	return v.inode == old.inode && v.kind == old.kind && (v.kind != FILETYPE_SYMBOLIC_LINK || v.modified == old.modified)
}

// isRenamed reports whether this is the same file as one that had another name.
func (v fileVersion) isRenamed(old fileVersion) bool {
	return v.continues(old) && v.modified == old.modified && v.size == old.size
}

func (v fileVersion) directoryFlag() uint32 {
	if v.kind == FILETYPE_DIRECTORY {
		return IN_ISDIR
	}
	return 0
}

func versionAt(path string) (fileVersion, error) {
	var st Stat_t
	err := Lstat(path, &st)
	return versionOf(&st), err
}

func isAbsent(err error) bool {
	return err == ENOENT || err == ENOTDIR || err == ELOOP
}

// followLinks returns the absolute path of a file without symbolic links, and the file's version.
func followLinks(path string, followsLast bool) (real string, version fileVersion, err error) {
	if !isAbs(path) {
		path = cwd + "/" + path
	}
	real = "/"
	for links, hasMore := 0, true; hasMore; {
		var name string
		name, path, hasMore = stringslite.Cut(path, "/")
		next := joinPath(real, name)
		if hasMore && isAboveMount(next) {
			real = next
			continue
		}
		if version, err = versionAt(next); err != nil {
			return "", version, err
		} else if version.kind != FILETYPE_SYMBOLIC_LINK || !hasMore && !followsLast {
			if hasMore && version.kind != FILETYPE_DIRECTORY {
				return "", version, ENOTDIR
			}
			real = next
			continue
		} else if links++; links > pathLinksMax {
			return "", version, ELOOP
		}
		buffer := make([]byte, PathMax)
		n, err := Readlink(next, buffer)
		if err != nil {
			return "", version, err
		}
		target := string(buffer[:n])
		if isAbs(target) {
			real = "/"
		}
		if hasMore {
			target += "/" + path
		}
		path, hasMore = target, true
	}
	return real, version, nil
}

// isAboveMount reports whether a clean path leads to a mount. A node before 0.7 has no such directories.
func isAboveMount(path string) bool {
	return slices.ContainsFunc(preopens, func(p opendir) bool { return isWithin(p.name, path) })
}

// listInodes returns the inodes in a directory by name.
func listInodes(path string) (map[string]uint64, error) {
	fd, err := wasi_Open(path, O_RDONLY|O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	defer wasi_Close(fd)
	const headerBytes = 24
	inodes := map[string]uint64{}
	buffer := make([]byte, listingBufferBytes)
	for cookie, n := dircookie(0), len(buffer); n == len(buffer); {
		if n, err = ReadDir(fd, buffer, cookie); err != nil {
			return nil, err
		}
		// The last entry of a full buffer may be cut off.
		for rest := buffer[:n]; len(rest) >= headerBytes; {
			entry := (*WASIDirent)(unsafe.Pointer(&rest[0]))
			end := headerBytes + int(entry.Namlen)
			if end > len(rest) {
				break
			}
			if name := string(rest[headerBytes:end]); name != "." && name != ".." {
				inodes[name] = entry.Ino
			}
			cookie, rest = entry.Next, rest[end:]
		}
	}
	return inodes, nil
}
