// Part of Dhow's adapter: `dhow refresh` replaces this file.

// Package wasmnet connects a program to the network of its Pod.
//
// In WebAssembly, package net only simulates a network. Importing this package gives
// http.DefaultTransport and net.DefaultResolver the real one, and adds CA roots and time zones.
// Pass DialContext to other clients. In a native build, the functions use package net.
package wasmnet

import (
	"cmp"
	"context"
	"net"
	"net/http"
)

// DialContext connects to an address over TCP or UDP, like net.Dialer.DialContext.
func DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	return dial(ctx, network, address)
}

// Listen accepts TCP connections on an address, like net.Listen.
func Listen(network, address string) (net.Listener, error) {
	return listen(network, address)
}

// ListenAndServe runs the server until ctx is done, and then waits for the open requests.
func ListenAndServe(ctx context.Context, server *http.Server) error {
	listener, err := Listen("tcp", cmp.Or(server.Addr, ":http"))
	if err != nil {
		return err
	}
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
		return server.Shutdown(context.Background())
	}
}

// StopContext returns a context that is done when the container is to stop; natively, at SIGINT or
// SIGTERM. Use it instead of package os/signal, which stalls all connections in WebAssembly.
func StopContext() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		defer cancel()
		waitForStop()
	}()
	return ctx
}
