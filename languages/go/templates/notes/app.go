package main

import (
	"encoding/json"
	"io"
	"log"
	"net/http"
	"strings"
)

type note struct {
	ID   int64  `json:"id"`
	Text string `json:"text"`
}

// routes returns the application. All requests share its memory and its database connections.
func routes() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /{$}", handler(listNotes))
	mux.Handle("POST /{$}", handler(addNote))
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, "ok\n")
	})
	return mux
}

func listNotes(w http.ResponseWriter, r *http.Request) error {
	db, err := database(r.Context())
	if err != nil {
		return err
	}
	rows, err := db.QueryContext(r.Context(), "SELECT id, text FROM notes ORDER BY id")
	if err != nil {
		return err
	}
	defer rows.Close()
	notes := []note{}
	for rows.Next() {
		var n note
		if err := rows.Scan(&n.ID, &n.Text); err != nil {
			return err
		}
		notes = append(notes, n)
	}
	if err := rows.Err(); err != nil {
		return err
	}
	body, err := json.Marshal(notes)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/json")
	w.Write(body)
	return nil
}

func addNote(w http.ResponseWriter, r *http.Request) error {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, 1<<20))
	text := strings.TrimSpace(string(body))
	if err != nil || text == "" {
		http.Error(w, "send a note of up to 1 MiB as the body", http.StatusBadRequest)
		return nil
	}
	db, err := database(r.Context())
	if err != nil {
		return err
	}
	if _, err := db.ExecContext(r.Context(), "INSERT INTO notes (text) VALUES ($1)", text); err != nil {
		return err
	}
	w.WriteHeader(http.StatusCreated)
	return nil
}

// handler is an http.Handler that logs its error and responds with status 500.
type handler func(http.ResponseWriter, *http.Request) error

func (h handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if err := h(w, r); err != nil {
		log.Printf("%s %q: %v", r.Method, r.URL.Path, err)
		http.Error(w, "the request failed; see the log", http.StatusInternalServerError)
	}
}
