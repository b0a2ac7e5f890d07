// Lets package syscall wait without stopping the other goroutines. It can import neither this package nor time.

package os

import (
	"io"
	"syscall"
	"time"
)

func init() {
	syscall.AfterTimeout = func(nanoseconds int64, wake func()) func() {
		timer := time.AfterFunc(time.Duration(nanoseconds), wake)
		return func() { timer.Stop() }
	}
	syscall.AfterReply = func(fd int, wake func()) func() {
		reply := NewFile(uintptr(fd), "reply")
		go func() {
			if _, err := reply.Read(make([]byte, 1)); err == io.EOF {
				wake()
			}
		}()
		return func() { reply.Close() }
	}
}
