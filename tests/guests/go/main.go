// A program in Go, as any other: arguments, environment, a file on a mount, standard input, and a code of its own.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"time"
)

func main() {
	switch os.Args[1] {
	case "append":
		appendTo(os.Args[2])
		return
	case "daemon":
		daemon()
		return
	case "nest":
		// The deepest value that the decoder accepts.
		var value any
		fmt.Println(json.Unmarshal([]byte(strings.Repeat("[", 10000)+strings.Repeat("]", 10000)), &value))
		return
	}
	fmt.Println(os.Args[1], os.Getenv("NAME"))
	file := os.Args[1] + "/from-go"
	if err := os.WriteFile(file, []byte("text"), 0o644); err != nil {
		fmt.Println(err)
		os.Exit(2)
	}
	text, err := os.ReadFile(file)
	if err != nil {
		fmt.Println(err)
		os.Exit(2)
	}
	fmt.Println(string(text))
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		fmt.Println(strings.ToUpper(lines.Text()))
	}
	os.Exit(7)
}

func appendTo(path string) {
	dir, _ := os.Getwd()
	text, _ := os.ReadFile(path)
	fmt.Println(dir, string(text), os.WriteFile(path, append(text, '+'), 0o644))
}

// daemon logs to a device, waits for the stop notice, and saves its state.
func daemon() {
	notice := must(os.Open("/dev/stop-notice"))
	log := must(os.OpenFile("/dev/stdout", os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644))
	time.AfterFunc(10*time.Millisecond, func() { fmt.Fprintln(log, "waiting") })
	must(io.ReadAll(notice))
	state := must(os.OpenFile("/data/state", os.O_WRONLY|os.O_CREATE|os.O_SYNC, 0o644))
	must(state.WriteString("saved"))
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
