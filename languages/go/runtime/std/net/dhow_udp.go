// Sends and receives datagrams with their addresses. These methods hide those of the simulated network.

package net

import (
	"os"
	"runtime"
	"syscall"
)

//go:wasmimport wasi_snapshot_preview1 sock_recv_from
func sockReceiveFrom(fd int32, buffers *nodeBuffer, count uint32, ip *nodeBuffer, flags uint32, port, length, outFlags *uint32) syscall.Errno

//go:wasmimport wasi_snapshot_preview1 sock_send_to
func sockSendTo(fd int32, buffers *nodeBuffer, count uint32, ip *nodeBuffer, port, flags uint32, length *uint32) syscall.Errno

func (fd *netFD) receiveFrom(p, ip []byte, port *int) (int, error) {
	var pinner runtime.Pinner
	defer pinner.Unpin()
	content, sender := pinBuffer(&pinner, p), pinBuffer(&pinner, ip)
	var from, length, flags uint32
	var errno syscall.Errno
	err := fd.pfd.RawRead(func(number uintptr) bool {
		errno = sockReceiveFrom(int32(number), content, 1, sender, 0, &from, &length, &flags)
		return errno != syscall.EAGAIN
	})
	runtime.KeepAlive(fd)
	if err != nil {
		return 0, err
	}
	*port = int(from)
	return int(length), os.NewSyscallError("recvfrom", errnoError(errno))
}

func (fd *netFD) writeTo(p []byte, to syscall.Sockaddr) (int, error) {
	ip, port := splitSockaddr(to)
	if ip == nil {
		return fd.Write(p)
	}
	var pinner runtime.Pinner
	defer pinner.Unpin()
	content, receiver := pinBuffer(&pinner, p), pinBuffer(&pinner, ip)
	var length uint32
	var errno syscall.Errno
	err := fd.pfd.RawWrite(func(number uintptr) bool {
		errno = sockSendTo(int32(number), content, 1, receiver, uint32(port), 0, &length)
		return errno != syscall.EAGAIN
	})
	runtime.KeepAlive(fd)
	if err != nil {
		return 0, err
	}
	return int(length), os.NewSyscallError("sendto", errnoError(errno))
}

func (fd *netFD) readFromInet4(p []byte, from *syscall.SockaddrInet4) (int, error) {
	return fd.receiveFrom(p, from.Addr[:], &from.Port)
}

func (fd *netFD) readFromInet6(p []byte, from *syscall.SockaddrInet6) (int, error) {
	return fd.receiveFrom(p, from.Addr[:], &from.Port)
}

func (fd *netFD) readMsgInet4(p, _ []byte, _ int, from *syscall.SockaddrInet4) (n, _, _ int, err error) {
	n, err = fd.readFromInet4(p, from)
	return n, 0, 0, err
}

func (fd *netFD) readMsgInet6(p, _ []byte, _ int, from *syscall.SockaddrInet6) (n, _, _ int, err error) {
	n, err = fd.readFromInet6(p, from)
	return n, 0, 0, err
}

func (fd *netFD) writeToInet4(p []byte, to *syscall.SockaddrInet4) (int, error) {
	return fd.writeTo(p, to)
}

func (fd *netFD) writeToInet6(p []byte, to *syscall.SockaddrInet6) (int, error) {
	return fd.writeTo(p, to)
}

func (fd *netFD) writeMsg(p, control []byte, to syscall.Sockaddr) (n, _ int, err error) {
	if len(control) > 0 {
		return 0, 0, os.NewSyscallError("sendmsg", syscall.ENOTSUP)
	}
	n, err = fd.writeTo(p, to)
	return n, 0, err
}

func (fd *netFD) writeMsgInet4(p, control []byte, to *syscall.SockaddrInet4) (int, int, error) {
	if to == nil {
		return fd.writeMsg(p, control, nil)
	}
	return fd.writeMsg(p, control, to)
}

func (fd *netFD) writeMsgInet6(p, control []byte, to *syscall.SockaddrInet6) (int, int, error) {
	if to == nil {
		return fd.writeMsg(p, control, nil)
	}
	return fd.writeMsg(p, control, to)
}
