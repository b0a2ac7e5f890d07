// Gives the program the identity of a container's first process, whose user has no privileges.

package syscall

import "sync/atomic"

const (
	// userID is that of Go's own port, on which programs that refuse root rely. It also owns every file.
	userID = 1
	// unchangedID makes Chown keep the owner or the group.
	unchangedID = -1
	// highestSignal is Linux's SIGRTMAX.
	highestSignal = 64
)

// DeliverSignal is set if the program imports os/signal. It reports whether the program handles or ignores the signal.
var DeliverSignal func(Signal) bool

// creationMask has no effect on files, which have no modes.
var creationMask atomic.Int32

func init() {
	creationMask.Store(0o022)
	// Container runtimes set this variable, and os.UserHomeDir fails without it.
	if _, isSet := Getenv("HOME"); !isSet {
		Setenv("HOME", "/")
	}
}

func Getpid() int  { return 1 }
func Getppid() int { return 0 }
func Getuid() int  { return userID }
func Geteuid() int { return userID }
func Getgid() int  { return userID }
func Getegid() int { return userID }

func Getgroups() ([]int, error) {
	return []int{userID}, nil
}

func Umask(mask int) int {
	return int(creationMask.Swap(int32(mask & 0o777)))
}

func Chown(path string, uid, gid int) error {
	return keepOwner(Stat(path, new(Stat_t)), uid, gid)
}

func Lchown(path string, uid, gid int) error {
	return keepOwner(Lstat(path, new(Stat_t)), uid, gid)
}

func Fchown(fd, uid, gid int) error {
	return keepOwner(Fstat(fd, new(Stat_t)), uid, gid)
}

// keepOwner refuses to give away a file that was found.
func keepOwner(lookup error, uid, gid int) error {
	isKept := func(id int) bool { return id == userID || id == unchangedID }
	if lookup == nil && !(isKept(uid) && isKept(gid)) {
		return EPERM
	}
	return lookup
}

// Sysctl answers os.Hostname.
func Sysctl(key string) (string, error) {
	if key != "kern.hostname" {
		return "", ENOSYS
	}
	if name, _ := Getenv("HOSTNAME"); name != "" {
		return name, nil
	}
	return "localhost", nil
}

// Kill sends a signal to the program itself, which is the only process.
func Kill(pid int, signal Signal) error {
	if pid > Getpid() || pid < -Getpid() {
		return ESRCH
	}
	if signal > highestSignal {
		return EINVAL
	} else if signal == SIGSTOP {
		return ENOSYS
	}
	isHandled := signal != 0 && signal != SIGKILL && DeliverSignal != nil && DeliverSignal(signal)
	if !isHandled && isFatal(signal) {
		ProcExit(128 + int32(signal))
	}
	return nil
}

// isFatal reports whether a signal ends a Go program that does not handle it. The runtime ignores the others.
func isFatal(signal Signal) bool {
	switch signal {
	case SIGHUP, SIGINT, SIGQUIT, SIGILL, SIGTRAP, SIGABRT, SIGBUS, SIGFPE, SIGKILL, SIGSEGV, SIGTERM, SIGSTKFLT, SIGSYS:
		return true
	}
	return false
}
