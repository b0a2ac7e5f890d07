// Part of Dhow's adapter: `dhow refresh` replaces this file.

//go:build wasmnet_explain

package wasmnet

import (
	"context"
	"errors"
	"net"
	_ "unsafe" // For go:linkname.
)

// dialHook is internal to package net, so this file needs the linker flag -checklinkname=0. The hook
// could also connect, but it would skip Dialer.Control, which programs use to block internal hosts.
//
//go:linkname dialHook net.testHookDialTCP
var dialHook func(ctx context.Context, network string, from, to *net.TCPAddr) (*net.TCPConn, error)

func init() {
	dialHook = func(context.Context, string, *net.TCPAddr, *net.TCPAddr) (*net.TCPConn, error) {
		return nil, errors.New("package net cannot connect in WebAssembly: give this client wasmnet.DialContext")
	}
}
