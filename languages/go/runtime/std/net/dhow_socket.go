// Gives package net the TCP and UDP sockets of the Pod's network.

package net

import (
	"context"
	"errors"
	"internal/poll"
	"net/netip"
	"os"
	"runtime"
	"structs"
	"syscall"
	"unsafe"
)

// Numbers of WasmEdge's socket extension.
const (
	nodeInet4       = 1
	nodeInet6       = 2
	nodeDatagram    = 1
	nodeStream      = 2
	nodeOptionError = 2
	nodeBacklog     = 4096
)

type nodeBuffer struct {
	_             structs.HostLayout
	start, length uint32
}

//go:wasmimport wasi_snapshot_preview1 sock_open
func sockOpen(family, kind uint32, fd *int32) syscall.Errno

//go:wasmimport wasi_snapshot_preview1 sock_bind
func sockBind(fd int32, ip *nodeBuffer, port uint32) syscall.Errno

//go:wasmimport wasi_snapshot_preview1 sock_listen
func sockListen(fd int32, backlog uint32) syscall.Errno

//go:wasmimport wasi_snapshot_preview1 sock_connect
func sockConnect(fd int32, ip *nodeBuffer, port uint32) syscall.Errno

//go:wasmimport wasi_snapshot_preview1 sock_getsockopt
func sockOption(fd int32, level, name uint32, value *syscall.Errno, size *uint32) syscall.Errno

//go:wasmimport wasi_snapshot_preview1 sock_getlocaladdr
func sockLocalAddress(fd int32, ip *nodeBuffer, version, port *uint32) syscall.Errno

//go:wasmimport wasi_snapshot_preview1 sock_getpeeraddr
func sockPeerAddress(fd int32, ip *nodeBuffer, version, port *uint32) syscall.Errno

// socket returns a socket that is connected to remote, or else one that listens on local.
func socket(ctx context.Context, network string, family, sotype, _ int, _ bool, local, remote sockaddr,
	control func(context.Context, string, string, syscall.RawConn) error) (*netFD, error) {
	if family == syscall.AF_UNIX || sotype == syscall.SOCK_RAW {
		return nil, errors.New("a Pod has only TCP and UDP sockets")
	}
	var domain, kind uint32 = nodeInet6, nodeDatagram
	if family == syscall.AF_INET {
		domain = nodeInet4
	}
	isStream := sotype == syscall.SOCK_STREAM
	if isStream {
		kind = nodeStream
	}
	var number int32
	if errno := sockOpen(domain, kind, &number); errno != 0 {
		return nil, os.NewSyscallError("socket", errno)
	}
	fd := &netFD{family: family, sotype: sotype, net: network}
	fd.pfd = poll.FD{Sysfd: int(number), IsStream: isStream, ZeroReadIsEOF: isStream}
	err := syscall.SetNonblock(int(number), true)
	if err == nil {
		err = fd.init()
	}
	if err == nil && control != nil {
		target, version := remote, "6"
		if remote == nil {
			target = local
		}
		if family == syscall.AF_INET {
			version = "4"
		}
		err = control(ctx, network[:3]+version, target.String(), newRawConn(fd))
	}
	if err == nil && local != nil {
		err = os.NewSyscallError("bind", fd.attach(local, sockBind))
	}
	if err == nil && remote != nil {
		err = fd.connect(ctx, remote)
	} else if err == nil && isStream {
		err = os.NewSyscallError("listen", errnoError(sockListen(number, nodeBacklog)))
	}
	if err != nil {
		fd.Close()
		return nil, err
	}
	fd.setAddr(fd.address(sockLocalAddress), fd.address(sockPeerAddress))
	return fd, nil
}

func (fd *netFD) connect(ctx context.Context, remote sockaddr) error {
	if ctx.Err() != nil {
		return mapErr(ctx.Err())
	}
	fd.isConnected = true
	if err := fd.attach(remote, sockConnect); err != syscall.EINPROGRESS {
		return os.NewSyscallError("connect", err)
	}
	keep := context.AfterFunc(ctx, func() { fd.pfd.SetWriteDeadline(aLongTimeAgo) })
	var failure syscall.Errno
	err := fd.pfd.RawWrite(func(number uintptr) bool {
		// Both calls must see the same state, so the one that can change it comes first.
		size := uint32(4)
		sockOption(int32(number), 0, nodeOptionError, &failure, &size)
		return failure != 0 || fd.address(sockPeerAddress) != nil
	})
	if !keep() {
		return mapErr(ctx.Err())
	} else if err != nil {
		return err
	}
	return os.NewSyscallError("connect", errnoError(failure))
}

func (fd *netFD) accept() (*netFD, error) {
	conn, err := fd.acceptUnnamed()
	if err != nil || fd.sotype == 0 { // A listener from a file is not one of ours.
		return conn, err
	}
	conn.family, conn.sotype, conn.net = fd.family, fd.sotype, fd.net
	conn.setAddr(conn.address(sockLocalAddress), conn.address(sockPeerAddress))
	return conn, nil
}

// attach binds or connects the socket.
func (fd *netFD) attach(address sockaddr, call func(int32, *nodeBuffer, uint32) syscall.Errno) error {
	converted, err := address.sockaddr(fd.family)
	if err != nil {
		return err
	}
	ip, port := splitSockaddr(converted)
	if ip == nil {
		return nil
	} else if port < 0 || port > 0xffff {
		return syscall.EINVAL
	}
	var pinner runtime.Pinner
	defer pinner.Unpin()
	return errnoError(call(int32(fd.pfd.Sysfd), pinBuffer(&pinner, ip), uint32(port)))
}

// address returns an address of the socket, or nil if it has no such address.
func (fd *netFD) address(get func(int32, *nodeBuffer, *uint32, *uint32) syscall.Errno) Addr {
	var version, port uint32
	var pinner runtime.Pinner
	defer pinner.Unpin()
	ip := fd.emptyIP()
	if get(int32(fd.pfd.Sysfd), pinBuffer(&pinner, ip), &version, &port) != 0 {
		return nil
	}
	return fd.addrFunc()(joinSockaddr(ip, int(port)))
}

func (fd *netFD) emptyIP() []byte {
	if fd.family == syscall.AF_INET {
		return make([]byte, IPv4len)
	}
	return make([]byte, IPv6len)
}

func splitSockaddr(address syscall.Sockaddr) (ip []byte, port int) {
	switch address := address.(type) {
	case *syscall.SockaddrInet4:
		return address.Addr[:], address.Port
	case *syscall.SockaddrInet6:
		return address.Addr[:], address.Port
	}
	return nil, 0
}

func joinSockaddr(ip []byte, port int) syscall.Sockaddr {
	address, _ := netip.AddrFromSlice(ip)
	if address.Is4() {
		return &syscall.SockaddrInet4{Addr: address.As4(), Port: port}
	}
	return &syscall.SockaddrInet6{Addr: address.As16(), Port: port}
}

// pinBuffer describes bytes to the node. Pinning keeps them off the stack, which can move.
func pinBuffer(pinner *runtime.Pinner, bytes []byte) *nodeBuffer {
	if len(bytes) == 0 {
		return &nodeBuffer{}
	}
	pinner.Pin(&bytes[0])
	return &nodeBuffer{start: uint32(uintptr(unsafe.Pointer(&bytes[0]))), length: uint32(len(bytes))}
}

func errnoError(errno syscall.Errno) error {
	if errno == 0 {
		return nil
	}
	return errno
}

// ignoreOption accepts a socket option. The Pod's network sizes its buffers, never delays and keeps connections alive.
func ignoreOption(error) error {
	return nil
}
