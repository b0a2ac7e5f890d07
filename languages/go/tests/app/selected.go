package main

import (
	"net/http"
	"os"
	"strings"
	"time"

	"example.com/go-app/postgres"
	"example.com/go-app/sqlite"
)

// selected returns the template that the Pod is named after.
func selected() http.Handler {
	switch pod := os.Getenv("HOSTNAME"); {
	case strings.HasPrefix(pod, "go-postgres"):
		return postgres.Routes()
	case strings.HasPrefix(pod, "go-sqlite"):
		return sqlite.Routes()
	}
	mux := http.NewServeMux()
	mux.Handle("/", routes())
	mux.Handle("/pod", route(describePod))
	mux.Handle("/stop", route(awaitStop))
	mux.Handle("/zone", route(func(http.ResponseWriter, *http.Request) any { return time.Unix(0, 0).Hour() }))
	return withBehaviours(mux)
}
