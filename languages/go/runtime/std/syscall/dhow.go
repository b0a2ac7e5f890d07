// Gives package syscall the identity and the paths of an ordinary process.

package syscall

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
