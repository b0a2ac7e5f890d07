// Gives package syscall the identity and the paths of an ordinary process.

package syscall

import (
	"internal/stringslite"
	"sync"
	"unsafe"
)

// DeliverSignal is set if the program imports os/signal. It reports whether the program survives the signal.
var DeliverSignal func(Signal) bool

func init() {
	// Container runtimes set this variable, and os.UserHomeDir fails without it.
	if _, isSet := Getenv("HOME"); !isSet {
		Setenv("HOME", "/")
	}
}

// Kill sends a signal to the program itself, which is the only process.
func Kill(pid int, signal Signal) error {
	isOwn := pid <= 0 || pid == Getpid()
	if isOwn && (signal == 0 || signal != SIGKILL && DeliverSignal != nil && DeliverSignal(signal)) {
		return nil
	}
	return wasi_Kill(pid, signal)
}

func hostname() string {
	if name, _ := Getenv("HOSTNAME"); name != "" {
		return name
	}
	return "localhost"
}

// hasOneTree reports whether the node resolves ".." across mounts, as it does since 0.7.
var hasOneTree = sync.OnceValue(func() bool {
	var st Stat_t
	return len(preopens) > 0 && preopens[0].name == "/" &&
		path_filestat_get(preopens[0].fd, 0, unsafe.StringData(".."), 2, unsafe.Pointer(&st)) == 0
})

// preparePath leaves ".." to the node. Go's own function drops the name before it, which may be a symbolic link.
func preparePath(path string) (int32, *byte, size) {
	if stringslite.Index(path, "..") < 0 || !hasOneTree() {
		return wasi_preparePath(path)
	}
	if !isAbs(path) {
		path = cwd + "/" + path
	}
	for isAbs(path) {
		path = path[1:]
	}
	return preopens[0].fd, unsafe.StringData(path), size(len(path))
}

// endsAtSlash reports whether a prefix of a path is a whole directory. Go would look for /database in a mount at /data.
func endsAtSlash(path, prefix string) bool {
	return len(path) == len(prefix) || prefix[len(prefix)-1] == '/' || path[len(prefix)] == '/'
}

// IsInMount reports whether a clean absolute path is in a directory that the node has opened, other than the root.
func IsInMount(path string) bool {
	for _, p := range preopens {
		if len(p.name) > 1 && len(path) >= len(p.name) && path[:len(p.name)] == p.name && endsAtSlash(path, p.name) {
			return true
		}
	}
	return false
}
