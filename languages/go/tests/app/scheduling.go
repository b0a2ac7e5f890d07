package main

import (
	"io"
	"iter"
	"net"
	"os"
	"regexp"
	"runtime"
	"runtime/pprof"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

var allocated []byte

// sharesTheThread uses timers and sockets beside each kind of busy goroutine. Without preemption, it never returns.
func sharesTheThread() bool {
	file, buffered, began := must(os.CreateTemp("", "")), make(chan int, 1), time.Now()
	defer os.Remove(file.Name())
	defer file.Close()
	works := true
	for _, step := range []func(){
		func() { allocateInLargeFrames(20) },
		runtime.Gosched,
		func() { buffered <- 1; <-buffered },
		func() { must(file.WriteAt([]byte{1}, 0)) },
		func() { _ = time.Since(began) },
	} {
		var isDone atomic.Bool
		var busy sync.WaitGroup
		busy.Go(func() {
			for !isDone.Load() {
				step()
			}
		})
		time.Sleep(time.Millisecond)
		works = works && answersWhileWaiting()
		isDone.Store(true)
		busy.Wait()
	}
	return works
}

// answersWhileWaiting needs a poll of the network, because the server waits before the client connects.
func answersWhileWaiting() bool {
	listener := must(net.Listen("tcp4", "127.0.0.1:0"))
	defer listener.Close()
	time.AfterFunc(time.Millisecond, func() { must(net.Dial("tcp", listener.Addr().String())).Close() })
	return must(listener.Accept()).Close() == nil
}

// allocateInLargeFrames checks that the stack survives preemption.
func allocateInLargeFrames(depth byte) {
	var frame [4096]byte
	frame[depth], allocated = depth, make([]byte, 100)
	if depth > 0 {
		allocateInLargeFrames(depth - 1)
	}
	if slices.Max(frame[:]) != depth {
		panic("the stack is corrupt")
	}
}

// iteratesBesideLockedThread creates an iterator while another goroutine has locked its thread, and uses it afterwards.
func iteratesBesideLockedThread() bool {
	turn := make(chan bool)
	go func() {
		runtime.LockOSThread()
		turn <- true
		<-turn
		runtime.UnlockOSThread()
		close(turn)
	}()
	<-turn
	next, stop := iter.Pull(slices.Values([]int{1}))
	defer stop()
	turn <- true
	<-turn
	_, hasValue := next()
	return hasValue
}

// profilerSleeps reports whether the reader of a CPU profile ever waits without being runnable.
func profilerSleeps() bool {
	check(pprof.StartCPUProfile(io.Discard))
	defer pprof.StopCPUProfile()
	asleep := regexp.MustCompile(`\[(waiting|syscall|sleep).*\n(.+\n)*runtime/pprof\.profileWriter`)
	stacks := make([]byte, 1<<20)
	for range 1000 {
		if time.Sleep(10 * time.Millisecond); asleep.Match(stacks[:runtime.Stack(stacks, true)]) {
			return true
		}
	}
	return false
}
