package main

import (
	"cmp"
	"log"
	"net"
	"net/http"
	"os"
	"runtime"
	"time"

	"example.com/{{name}}/internal/wasmnet"
)

func main() {
	// With `go run .`, only this machine can connect.
	host := "localhost"
	if runtime.GOOS == "wasip1" {
		host = ""
	}
	server := &http.Server{
		Addr:              net.JoinHostPort(host, cmp.Or(os.Getenv("PORT"), "8080")),
		Handler:           routes(),
		ReadHeaderTimeout: 30 * time.Second,
		IdleTimeout:       2 * time.Minute,
	}
	// server.ListenAndServe would listen on the network that Go simulates in WebAssembly.
	if err := wasmnet.ListenAndServe(wasmnet.StopContext(), server); err != nil {
		log.Fatal(err)
	}
}
