// Part of Dhow's adapter: `dhow refresh` replaces this file.

package spin

import (
	"encoding/binary"
	"runtime/debug"
	"unsafe"
)

var (
	// buffers keeps the memory that the node reads or writes alive, by address. It is nil until Go has started.
	buffers map[uint32][]byte
	// The node's WASI adapter allocates two pages before Go has started.
	earlyMemory [3 << 16]byte
	earlyUsed   uintptr
	gcPercent   int
)

func init() {
	buffers = map[uint32][]byte{}
	suspendGC()
}

//go:wasmimport wasi_snapshot_preview1 adapter_monotonic_clock_set_paused
func pauseClock(paused bool)

// allocate gives memory to the node. It must not call the node, which Go's runtime does to read the clock
// and to collect garbage.
//
//go:wasmexport cabi_realloc
//go:nosplit
func allocate(_, _, align, size uintptr) uint32 {
	if buffers == nil {
		start := uintptr(unsafe.Pointer(&earlyMemory))
		address := (start + earlyUsed + align - 1) &^ (align - 1)
		earlyUsed = address + size - start
		_ = earlyMemory[:earlyUsed]
		return uint32(address)
	}
	pauseClock(true)
	// Go aligns a size that is a multiple of 8 to 8 bytes.
	address := store(make([]byte, (size+8)&^7))
	pauseClock(false)
	return address
}

// suspendGC stops garbage collection while the node may call allocate.
func suspendGC() {
	gcPercent = debug.SetGCPercent(-1)
}

// resumeGC also frees the buffers of the last call.
func resumeGC() {
	clear(buffers)
	debug.SetGCPercent(gcPercent)
}

func store(buffer []byte) uint32 {
	address := uint32(uintptr(unsafe.Pointer(unsafe.SliceData(buffer))))
	buffers[address] = buffer
	return address
}

func storeText(text string) (address, length uint32) {
	return store([]byte(text)), uint32(len(text))
}

func storeWords(words ...uint32) uint32 {
	// The capacity aligns it for 64-bit values.
	buffer := make([]byte, 0, 8*len(words))
	for _, word := range words {
		buffer = binary.LittleEndian.AppendUint32(buffer, word)
	}
	return store(buffer)
}

func load(address, length uint32) []byte {
	return buffers[address][:length]
}

func loadWords(address, count uint32) []uint32 {
	buffer, words := load(address, 4*count), make([]uint32, count)
	for i := range words {
		words[i] = binary.LittleEndian.Uint32(buffer[4*i:])
	}
	return words
}

// resultArea returns memory for the largest result of a call.
func resultArea() uint32 {
	return store(make([]byte, 32))
}
