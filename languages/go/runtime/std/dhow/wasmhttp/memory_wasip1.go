// Part of Dhow's adapter: `dhow refresh` replaces this file.

package wasmhttp

import (
	"encoding/binary"
	"net/http"
	"runtime/debug"
	"strings"
	"sync"
	"unsafe"
)

// some is the tag of an optional value that is present.
const some = 1

var (
	// buffers keeps the memory that the node reads or writes alive, by address. It is nil until Go has started.
	buffers map[uint32][]byte
	// The node's WASI adapter allocates two pages before Go has started.
	earlyMemory [3 << 16]byte
	earlyUsed   uintptr

	// exchange is held while garbage collection is suspended. It guards buffers and gcPercent.
	exchange  sync.Mutex
	gcPercent int
)

func init() {
	buffers = map[uint32][]byte{}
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
	exchange.Lock()
	gcPercent = debug.SetGCPercent(-1)
}

func resumeGC() {
	debug.SetGCPercent(gcPercent)
	exchange.Unlock()
}

func store(buffer []byte) uint32 {
	address := uint32(uintptr(unsafe.Pointer(unsafe.SliceData(buffer))))
	buffers[address] = buffer
	return address
}

func load(address, length uint32) []byte {
	return buffers[address][:length]
}

func storeWords(words ...uint32) uint32 {
	buffer := make([]byte, 0, 4*len(words))
	for _, word := range words {
		buffer = binary.LittleEndian.AppendUint32(buffer, word)
	}
	return store(buffer)
}

func loadWords(address, count uint32) []uint32 {
	buffer, words := load(address, 4*count), make([]uint32, count)
	for i := range words {
		words[i] = binary.LittleEndian.Uint32(buffer[4*i:])
	}
	return words
}

// storeHeaders stores a list of pairs of strings. Each string is an address and a length.
func storeHeaders(header http.Header) (address, count uint32) {
	var words []uint32
	for name, values := range header {
		for _, value := range values {
			for _, text := range []string{name, strings.ToValidUTF8(value, "?")} {
				words = append(words, store([]byte(text)), uint32(len(text)))
			}
		}
	}
	return storeWords(words...), uint32(len(words) / 4)
}

func loadHeaders(address, count uint32) http.Header {
	header := http.Header{}
	for words := loadWords(address, 4*count); len(words) > 0; words = words[4:] {
		header.Add(string(load(words[0], words[1])), string(load(words[2], words[3])))
	}
	return header
}
