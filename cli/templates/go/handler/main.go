//go:build !wasip1

package main

import (
	"log"
	"net/http"
)

// main serves the application outside a cluster, for `go run .` and debuggers.
func main() {
	log.Fatal(http.ListenAndServe("localhost:8080", routes()))
}
