// Delivers the node's stop notice as SIGTERM.

package signal

import (
	"context"
	"dhow/node"
	"syscall"
)

//go:wasmimport dhow_v1 stop_notice
func stopNotice() int32

var ignored [numSig]bool

func startIgnoring(number int)  { ignored[number] = true }
func stopIgnoring(number int)   { ignored[number] = false }
func isIgnored(number int) bool { return ignored[number] }

// awaitDeliveries has nothing to wait for, because deliver queues no signal.
func awaitDeliveries() {}

// watchStopNotice runs even if the program never calls Notify: the node waits for every program that imports the notice.
func watchStopNotice() {
	syscall.DeliverSignal = deliver
	go func() {
		if _, err := node.Reply(context.Background(), stopNotice()); err != nil {
			panic("os/signal: waiting for the stop notice: " + err.Error())
		}
		syscall.Kill(syscall.Getpid(), syscall.SIGTERM)
	}()
}

func deliver(signal syscall.Signal) bool {
	number := signum(signal)
	handlers.Lock()
	isHandled := number < 0 || ignored[number] || handlers.ref[number] > 0
	handlers.Unlock()
	process(signal)
	return isHandled
}
