package main

import (
	"net/http/httptest"
	"strings"
	"testing"
)

func TestRejectsABlankNote(t *testing.T) {
	response := httptest.NewRecorder()
	routes().ServeHTTP(response, httptest.NewRequest("POST", "/", strings.NewReader(" ")))
	if response.Code != 400 {
		t.Errorf("got %d", response.Code)
	}
}
