package main

import (
	"io"
	"net"
	"net/http"
	"time"
)

// jammingListener keeps connections from the server while reading is jammed.
type jammingListener struct{ net.Listener }

func (l jammingListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil || check("reading") == nil {
			return conn, err
		}
		go func() {
			waitFor("reading")
			conn.Close()
		}()
	}
}

// serveCustomer leaves a sale unanswered, or cuts its answer short, while that part is jammed.
func serveCustomer(w http.ResponseWriter, r *http.Request) {
	switch isSale := r.URL.Path == "/append"; {
	case isSale && check("answer") != nil:
		io.Copy(io.Discard, r.Body)
		waitFor("answer")
	case isSale && check("body") != nil:
		io.Copy(io.Discard, r.Body)
		w.Header().Set("Content-Length", "100")
		io.WriteString(w, "a receipt")
		http.NewResponseController(w).Flush()
	default:
		http.DefaultServeMux.ServeHTTP(w, r)
		return
	}
	panic(http.ErrAbortHandler)
}

func waitFor(part string) {
	for check(part) != nil {
		time.Sleep(time.Second)
	}
}
