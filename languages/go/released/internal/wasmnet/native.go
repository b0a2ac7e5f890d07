// Part of Dhow's adapter: `dhow refresh` replaces this file.

//go:build !wasip1

package wasmnet

import (
	"net"
	"os"
	"os/signal"
	"syscall"
)

var (
	dial   = new(net.Dialer).DialContext
	listen = net.Listen
)

func waitForStop() {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	<-signals
	signal.Stop(signals)
}
