package main

import (
	"cmp"
	"context"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"runtime"
	"syscall"
	"time"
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
	stopping, reset := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	go func() {
		if err := server.ListenAndServe(); err != http.ErrServerClosed {
			log.Fatal(err)
		}
	}()
	<-stopping.Done()
	reset()
	// This waits for the open requests.
	if err := server.Shutdown(context.Background()); err != nil {
		log.Fatal(err)
	}
}
