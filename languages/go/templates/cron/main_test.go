package main

import (
	"strings"
	"testing"
	"time"
)

func TestReportHasTheTimeOfDay(t *testing.T) {
	if got := report(time.Unix(90_300, 0)); !strings.HasSuffix(got, "It is 01:05 UTC.") {
		t.Errorf("got %q", got)
	}
}
