// Lets programs compile that set socket options in a Control function.

package syscall

// The options have their numbers of Linux. They never reach the node.
const (
	SOL_SOCKET   = 1
	SO_REUSEADDR = 2
	SO_BROADCAST = 6
	SO_SNDBUF    = 7
	SO_RCVBUF    = 8
	SO_KEEPALIVE = 9
	TCP_NODELAY  = 1

	IP_TOS            = 1
	IP_TTL            = 2
	IP_MULTICAST_IF   = 32
	IP_MULTICAST_TTL  = 33
	IP_MULTICAST_LOOP = 34
	IP_ADD_MEMBERSHIP = 35
)

// IPMreq names a multicast group and an interface.
type IPMreq struct{ Multiaddr, Interface [4]byte }

// SetsockoptInt accepts the options that make no difference on the Pod's network.
func SetsockoptInt(_, level, option, _ int) error {
	isBasic := option == SO_REUSEADDR || option >= SO_BROADCAST && option <= SO_KEEPALIVE
	if level == SOL_SOCKET && isBasic || level == IPPROTO_TCP && option == TCP_NODELAY {
		return nil
	}
	return ENOPROTOOPT
}

// SetsockoptIPMreq fails, because the Pod's network has no multicast.
func SetsockoptIPMreq(_, _, _ int, _ *IPMreq) error {
	return ENOPROTOOPT
}
