// Gives package syscall the paths of an ordinary process.

package syscall

import (
	"internal/stringslite"
	"sync"
	"unsafe"
)

// hasOneTree reports whether the node resolves ".." across mounts, as it does since 0.7.
var hasOneTree = sync.OnceValue(func() bool {
	var st Stat_t
	return len(preopens) > 0 && preopens[0].name == "/" &&
		path_filestat_get(preopens[0].fd, 0, unsafe.StringData(".."), 2, unsafe.Pointer(&st)) == 0
})

// preparePath returns the directory that the node has opened for a path, and the rest of the path.
//
// Go's own function drops the name before "..", which may be a symbolic link, drops a final ".", and looks for /database in a mount at /data.
func preparePath(path string) (int32, *byte, size) {
	endsInDot := stringslite.HasSuffix(path, "/.")
	if !isAbs(path) {
		path = cwd + "/" + path
	}
	directory := opendir{fd: -1}
	if (stringslite.Index(path, "..") >= 0 || endsInDot) && hasOneTree() {
		directory = preopens[0]
	} else {
		path = joinPath("/", path)
		for _, p := range preopens {
			if len(p.name) > len(directory.name) && isWithin(path, p.name) {
				directory = p
			}
		}
	}
	path = path[len(directory.name):]
	for isAbs(path) {
		path = path[1:]
	}
	if path == "" {
		path = "."
	}
	return directory.fd, unsafe.StringData(path), size(len(path))
}

// isWithin reports whether a clean path is a directory or is below it.
func isWithin(path, directory string) bool {
	rest, hasPrefix := stringslite.CutPrefix(path, directory)
	return hasPrefix && (rest == "" || isAbs(rest) || isDir(directory))
}

// IsInMount reports whether a clean absolute path is in a directory that the node has opened, other than the root.
func IsInMount(path string) bool {
	for _, p := range preopens {
		if len(p.name) > 1 && isWithin(path, p.name) {
			return true
		}
	}
	return false
}
