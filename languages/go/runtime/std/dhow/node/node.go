// Package node reads the replies of the node's functions.
package node

import (
	"context"
	"io"
	"os"
	"syscall"
)

// Reply reads and closes a descriptor that a function of the node has returned. Other goroutines run meanwhile.
func Reply(ctx context.Context, fd int32) ([]byte, error) {
	if fd < 0 {
		return nil, syscall.Errno(-fd)
	}
	file := os.NewFile(uintptr(fd), "reply")
	defer file.Close()
	defer context.AfterFunc(ctx, func() { file.Close() })()
	reply, err := io.ReadAll(file)
	if err != nil && ctx.Err() != nil {
		err = ctx.Err()
	}
	return reply, err
}
