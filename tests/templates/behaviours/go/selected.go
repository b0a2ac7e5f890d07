package main

import (
	"net/http"
	"os"
	"strings"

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
	mux.Handle("/without-dialer", route(func(_ http.ResponseWriter, r *http.Request) any {
		return must((&http.Client{Transport: &http.Transport{}}).Get("http://" + r.Host)).Status
	}))
	return withBehaviours(mux)
}
