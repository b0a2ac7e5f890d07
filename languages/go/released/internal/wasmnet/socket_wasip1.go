// Part of Dhow's adapter: `dhow refresh` replaces this file.

package wasmnet

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"strings"
	"structs"
	"syscall"
	"time"
	"unsafe"
)

// Numbers of WasmEdge's socket extension. On Dhow, an IPv6 socket also carries IPv4.
const (
	inet6       = 2
	datagram    = 1
	stream      = 2
	optionError = 2
)

const (
	backlog = 4096
	// attemptTimeout limits the wait for an address of a host that has further ones.
	attemptTimeout = 2 * time.Second
)

type addressBuffer struct {
	_             structs.HostLayout
	start, length uint32
}

//go:wasmimport wasi_snapshot_preview1 sock_open
func sockOpen(family, kind uint32, fd *int32) syscall.Errno

//go:wasmimport wasi_snapshot_preview1 sock_bind
func sockBind(fd int32, ip *addressBuffer, port uint32) syscall.Errno

//go:wasmimport wasi_snapshot_preview1 sock_listen
func sockListen(fd int32, backlog uint32) syscall.Errno

//go:wasmimport wasi_snapshot_preview1 sock_connect
func sockConnect(fd int32, ip *addressBuffer, port uint32) syscall.Errno

//go:wasmimport wasi_snapshot_preview1 sock_getsockopt
func sockOption(fd int32, level, name uint32, value *syscall.Errno, size *uint32) syscall.Errno

//go:wasmimport wasi_snapshot_preview1 sock_getlocaladdr
func sockLocalAddress(fd int32, ip *addressBuffer, version, port *uint32) syscall.Errno

//go:wasmimport wasi_snapshot_preview1 sock_getpeeraddr
func sockPeerAddress(fd int32, ip *addressBuffer, version, port *uint32) syscall.Errno

func dial(ctx context.Context, network, address string) (net.Conn, error) {
	ips, port, err := resolve(ctx, network, address, "localhost")
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	var first error
	for i, ip := range ips {
		attempt, cancel := ctx, func() {}
		if i < len(ips)-1 {
			attempt, cancel = context.WithTimeout(ctx, attemptTimeout)
		}
		to := netip.AddrPortFrom(ip, port)
		conn, err := connect(attempt, network, to)
		cancel()
		if err == nil {
			return conn, nil
		}
		first = cmp.Or[error](first, &net.OpError{Op: "dial", Net: network, Addr: net.TCPAddrFromAddrPort(to), Err: err})
	}
	return nil, first
}

func connect(ctx context.Context, network string, to netip.AddrPort) (net.Conn, error) {
	file, fd, err := open(network, to, sockConnect)
	if err != nil {
		return nil, os.NewSyscallError("connect", err)
	}
	// The connection shares the descriptor, and keeps it open.
	defer file.Close()
	defer context.AfterFunc(ctx, func() { file.SetDeadline(time.Now()) })()
	raw, err := file.SyscallConn()
	if err != nil {
		return nil, err
	}
	var failure syscall.Errno
	err = raw.Write(func(uintptr) bool {
		sockOption(fd, 0, optionError, &failure, new(uint32(4)))
		return failure != 0 || addressOf(fd, sockPeerAddress).Port() != 0
	})
	if err := cmp.Or(ctx.Err(), err); err != nil {
		return nil, err
	} else if failure != 0 {
		return nil, os.NewSyscallError("connect", failure)
	}
	return withAddresses(net.FileConn(file))
}

func listen(network, address string) (_ net.Listener, err error) {
	defer func() {
		if err != nil {
			err = &net.OpError{Op: "listen", Net: network + " " + address, Err: err}
		}
	}()
	everywhere := "::"
	if network == "tcp4" {
		everywhere = "0.0.0.0"
	}
	ips, port, err := resolve(context.Background(), network, address, everywhere)
	if err != nil {
		return nil, err
	}
	file, fd, err := open(network, netip.AddrPortFrom(ips[0], port), sockBind)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	if errno := sockListen(fd, backlog); errno != 0 {
		return nil, errno
	}
	inner, err := net.FileListener(file)
	if err != nil {
		return nil, err
	}
	setAddress(inner.Addr(), addressOf(fd, sockLocalAddress))
	return listener{inner}, nil
}

type listener struct{ net.Listener }

func (l listener) Accept() (net.Conn, error) {
	return withAddresses(l.Listener.Accept())
}

// resolve returns at least one IP address of the network's family, and the port.
func resolve(ctx context.Context, network, address, defaultHost string) ([]netip.Addr, uint16, error) {
	if !slices.Contains([]string{"tcp", "tcp4", "tcp6", "udp", "udp4", "udp6"}, network) {
		return nil, 0, net.UnknownNetworkError(network)
	}
	host, service, err := net.SplitHostPort(address)
	if err != nil {
		return nil, 0, err
	}
	port, err := net.LookupPort(network, service)
	if err != nil {
		return nil, 0, err
	}
	ips, err := lookup(ctx, cmp.Or(host, defaultHost))
	if family := network[3:]; family != "" {
		ips = slices.DeleteFunc(ips, func(ip netip.Addr) bool { return ip.Is4() != (family == "4") })
	}
	if err == nil && len(ips) == 0 {
		err = &net.AddrError{Err: "no suitable address found", Addr: host}
	}
	return ips, uint16(port), err
}

// open creates a non-blocking socket, and binds it or begins to connect it.
func open(network string, address netip.AddrPort, attach func(int32, *addressBuffer, uint32) syscall.Errno) (*os.File, int32, error) {
	var fd int32
	var kind uint32 = stream
	if strings.HasPrefix(network, "udp") {
		kind = datagram
	}
	if errno := sockOpen(inet6, kind, &fd); errno != 0 {
		return nil, 0, errno
	}
	err := syscall.SetNonblock(int(fd), true)
	withBuffer(new(address.Addr().As16()), func(ip *addressBuffer) {
		if errno := attach(fd, ip, uint32(address.Port())); errno != 0 && errno != syscall.EINPROGRESS {
			err = errno
		}
	})
	if err != nil {
		syscall.Close(int(fd))
		return nil, 0, err
	}
	return os.NewFile(uintptr(fd), "socket"), fd, nil
}

// withAddresses fills in the addresses of a connection, which package net leaves empty.
func withAddresses(conn net.Conn, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	raw, err := conn.(syscall.Conn).SyscallConn()
	if err != nil {
		return nil, err
	}
	return conn, raw.Control(func(fd uintptr) {
		setAddress(conn.LocalAddr(), addressOf(int32(fd), sockLocalAddress))
		setAddress(conn.RemoteAddr(), addressOf(int32(fd), sockPeerAddress))
	})
}

func setAddress(target net.Addr, address netip.AddrPort) {
	switch target := target.(type) {
	case *net.TCPAddr:
		*target = *net.TCPAddrFromAddrPort(address)
	case *net.UDPAddr:
		*target = *net.UDPAddrFromAddrPort(address)
	}
}

// addressOf returns an address of a socket. Its port is 0 if the socket has no such address yet.
func addressOf(fd int32, get func(int32, *addressBuffer, *uint32, *uint32) syscall.Errno) netip.AddrPort {
	var octets [16]byte
	var version, port uint32
	withBuffer(&octets, func(ip *addressBuffer) { get(fd, ip, &version, &port) })
	return netip.AddrPortFrom(netip.AddrFrom16(octets).Unmap(), uint16(port))
}

func withBuffer(octets *[16]byte, use func(*addressBuffer)) {
	// Pinning keeps the array off the stack, which can move.
	var pinner runtime.Pinner
	pinner.Pin(octets)
	defer pinner.Unpin()
	use(&addressBuffer{start: uint32(uintptr(unsafe.Pointer(octets))), length: 16})
}
