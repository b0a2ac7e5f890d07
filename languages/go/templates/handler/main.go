package main

import (
	"log"
	"net/http"
)

// The node passes each request to http.DefaultServeMux.
func init() {
	http.Handle("/", routes())
}

// main serves the application outside a cluster, for `go run .` and debuggers. The node never calls it.
func main() {
	log.Fatal(http.ListenAndServe("localhost:8080", nil))
}
