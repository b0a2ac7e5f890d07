package main

import (
	"net/http/httptest"
	"testing"
)

func TestGreetsByName(t *testing.T) {
	t.Setenv("GREETING", "Hi")
	response := httptest.NewRecorder()
	routes().ServeHTTP(response, httptest.NewRequest("GET", "/hello/Ada", nil))
	if got := response.Body.String(); response.Code != 200 || got != "Hi, Ada!\n" {
		t.Errorf("got %d %q", response.Code, got)
	}
}
