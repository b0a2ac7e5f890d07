package main

import "example.com/{{name}}/internal/wasmhttp"

func init() {
	wasmhttp.Handle(routes())
}

// The node never calls main.
func main() {}
