// Answers programs that set socket options in a Control function.

package syscall

// Only x/sys/unix declares this option.
const tcpUserTimeout = 18

// setOption accepts the options that make no difference on the Pod's network. They never reach the node.
func setOption(level, option uintptr) error {
	switch level {
	case SOL_SOCKET:
		switch option {
		case SO_REUSEADDR, SO_REUSEPORT, SO_BROADCAST, SO_SNDBUF, SO_RCVBUF, SO_KEEPALIVE:
			return nil
		}
	case IPPROTO_TCP:
		switch option {
		case TCP_NODELAY, TCP_QUICKACK, TCP_KEEPIDLE, TCP_KEEPINTVL, TCP_KEEPCNT, tcpUserTimeout:
			return nil
		}
	}
	return ENOPROTOOPT
}
