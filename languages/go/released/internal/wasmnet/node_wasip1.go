// Part of Dhow's adapter: `dhow refresh` replaces this file.

package wasmnet

import (
	"cmp"
	"context"
	"crypto/x509"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"syscall"
	"time"
	_ "time/tzdata" // A container has no time zone files.
)

//go:wasmimport dhow_v1 stop_notice
func stopNotice() int32

//go:wasmimport dhow_v1 ca_bundle
func caBundle() int32

func init() {
	net.DefaultResolver.Dial = dialResolver
	if transport, ok := http.DefaultTransport.(*http.Transport); ok {
		transport.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
			defer cancel()
			return dial(ctx, network, address)
		}
	}
	// Package x509 reads these variables itself.
	if os.Getenv("SSL_CERT_FILE") == "" && os.Getenv("SSL_CERT_DIR") == "" {
		roots := x509.NewCertPool()
		if bundle, err := readReply(context.Background(), caBundle()); err != nil || !roots.AppendCertsFromPEM(bundle) {
			log.Print("wasmnet: the node has no CA bundle; set SSL_CERT_FILE to verify TLS servers")
		}
		x509.SetFallbackRoots(roots)
	}
	// In WebAssembly, package time ignores TZ.
	if zone, err := time.LoadLocation(os.Getenv("TZ")); err == nil {
		time.Local = zone
	}
}

func waitForStop() {
	if _, err := readReply(context.Background(), stopNotice()); err != nil {
		log.Panicf("wasmnet: waiting for the stop notice: %v", err)
	}
}

// readReply reads and closes a descriptor that a function of the node has returned.
func readReply(ctx context.Context, fd int32) ([]byte, error) {
	if fd < 0 {
		return nil, syscall.Errno(-fd)
	}
	file := os.NewFile(uintptr(fd), "reply")
	defer file.Close()
	defer context.AfterFunc(ctx, func() { file.Close() })()
	reply, err := io.ReadAll(file)
	return reply, cmp.Or(ctx.Err(), err)
}
