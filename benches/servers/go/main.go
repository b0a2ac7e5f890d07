// Answers every request with a short text, at the address in LISTEN. /compute/N first runs N rounds of a computation.
package main

import (
	"encoding/json"
	"io"
	"log"
	"net/http"
	"os"
	"strconv"
)

func main() {
	http.HandleFunc("GET /", func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, "hello\n")
	})
	http.HandleFunc("GET /compute/{rounds}", func(w http.ResponseWriter, r *http.Request) {
		rounds, _ := strconv.Atoi(r.PathValue("rounds"))
		for range rounds {
			compute()
		}
		io.WriteString(w, "done\n")
	})
	log.Fatal(http.ListenAndServe(os.Getenv("LISTEN"), nil))
}

// compute encodes and decodes 100 items, which makes many small allocations.
func compute() {
	var items, decoded []any
	for id := range 100 {
		items = append(items, map[string]any{"id": id, "name": "item " + strconv.Itoa(id), "tags": []string{"a", "b"}})
	}
	text, err := json.Marshal(items)
	if err != nil || json.Unmarshal(text, &decoded) != nil {
		panic("the items are not valid JSON")
	}
}
