// Meter uses a serial port through two common libraries, and prints what happens. Its device echoes all input.
package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
	"time"

	tarm "github.com/tarm/serial"
	"go.bug.st/serial"
)

func main() {
	listener := must(net.Listen("tcp", os.Getenv("ADDRESS")))
	go greet(listener)
	address, path := listener.Addr().String(), os.Getenv("DEVICE")

	fmt.Println("device:", must(os.Stat(path)).Mode()&os.ModeCharDevice != 0)
	_, err := os.Open(path + "-of-another-pod")
	fmt.Println("other port is missing:", errors.Is(err, os.ErrNotExist))

	fd := must(syscall.Open(path, syscall.O_RDWR|syscall.O_NOCTTY|syscall.O_NONBLOCK, 0))
	_, err = syscall.Read(fd, make([]byte, 1))
	fmt.Println("would block:", err == syscall.EAGAIN, syscall.Close(fd))

	// This library reads a blocking os.File, and its timeout is VTIME.
	file := must(tarm.OpenPort(&tarm.Config{Name: path, Baud: 9600}))
	exchange(file, address)
	file.Close()
	file = must(tarm.OpenPort(&tarm.Config{Name: path, Baud: 9600, ReadTimeout: 200 * time.Millisecond}))
	timeOut(file)
	file.Close()

	// This one waits in select, beside a pipe.
	port := must(serial.Open(path, &serial.Mode{BaudRate: 250000, StopBits: serial.TwoStopBits}))
	exchange(port, address)
	fmt.Println("drain:", port.Drain(), port.ResetInputBuffer(), port.SetReadTimeout(200*time.Millisecond))
	timeOut(port)
	port.SetReadTimeout(serial.NoTimeout)
	time.AfterFunc(100*time.Millisecond, func() { port.Close() })
	_, err = port.Read(make([]byte, 1))
	fmt.Println("closing ends a read:", err != nil)
	if len(os.Args) > 1 {
		select {}
	}
}

func greet(listener net.Listener) {
	for {
		client := must(listener.Accept())
		client.Write([]byte("hello"))
		client.Close()
	}
}

// exchange makes a request while a read waits, and then sends more bytes than the terminal can buffer.
func exchange(port io.ReadWriter, address string) {
	sent, received := make([]byte, 200000), make([]byte, 200000)
	for i := range sent {
		sent[i] = byte(i % 257)
	}
	go func() {
		fmt.Println("request during a read:", string(must(io.ReadAll(must(net.Dial("tcp", address))))))
		for rest := sent; len(rest) > 0; {
			rest = rest[must(port.Write(rest)):]
		}
	}()
	must(io.ReadFull(port, received))
	fmt.Println("echo:", bytes.Equal(sent, received))
}

func timeOut(port io.Reader) {
	began := time.Now()
	n, err := port.Read(make([]byte, 1))
	fmt.Println("timeout:", n, err, time.Since(began) > 150*time.Millisecond)
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
