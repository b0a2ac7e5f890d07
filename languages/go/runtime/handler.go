// The build adds this file to the main package of a handler.

package main

import (
	dhowHandler "dhow/wasmhttp"
	dhowHTTP "net/http"
)

func init() {
	dhowHandler.Handle(dhowHTTP.DefaultServeMux)
}
