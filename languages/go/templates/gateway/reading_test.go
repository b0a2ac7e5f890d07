package main

import (
	"testing"
	"time"
)

func TestOnlyAPayloadWithAnIDIsRecognizedAgain(t *testing.T) {
	for payload, isSame := range map[string]bool{`{"id":7}`: true, "21.5": false, "{}": false} {
		first := message{device: "gw-1", topic: "readings/a", payload: []byte(payload)}
		again, elsewhere := first, first
		again.time, again.random[0] = time.Now(), 1
		elsewhere.device = "gw-2"
		if (first.id() == again.id()) != isSame || first.id() == elsewhere.id() {
			t.Errorf("%s: the IDs are %s, %s and %s", payload, first.id(), again.id(), elsewhere.id())
		}
	}
}

func TestAPayloadThatIsNotTextIsHex(t *testing.T) {
	for payload, sent := range map[string]string{"ON": "ON", "\xff": "ff", "a\x00": "6100"} {
		if r, _ := newReading(message{payload: []byte(payload)}); r.Payload != sent {
			t.Errorf("%q became %q", payload, r.Payload)
		}
	}
}
