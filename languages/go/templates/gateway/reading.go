package main

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"time"
	"unicode/utf8"
)

// messageBytesMax keeps each request small enough for the receiver and for a slow link.
const messageBytesMax = 16 << 10

type message struct {
	device, topic string
	payload       []byte
	time          time.Time
	random        [16]byte
}

// reading is the JSON object that the receiver gets for a message.
type reading struct {
	ID       string `json:"id"`
	Device   string `json:"device"`
	Topic    string `json:"topic"`
	TimeMS   int64  `json:"time_ms"`
	Encoding string `json:"encoding"`
	Payload  string `json:"payload"`
}

// newReading fails if the message can never be forwarded. The node then sets it aside, and goes on.
func newReading(m message) (reading, error) {
	if size := len(m.topic) + len(m.payload); size > messageBytesMax {
		return reading{}, fmt.Errorf("the message has %d bytes, and the limit is %d", size, messageBytesMax)
	}
	r := reading{m.id(), m.device, m.topic, m.time.UnixMilli(), "text", string(m.payload)}
	// Many databases refuse a NUL character in text.
	if !utf8.Valid(m.payload) || bytes.IndexByte(m.payload, 0) >= 0 {
		r.Encoding, r.Payload = "hex", hex.EncodeToString(m.payload)
	}
	return r, nil
}

// id uses no clock and no counter, which repeat after a clock step, a restore or a new device.
//
// A payload with an "id" of its own gets the same ID when the broker delivers it again. Other equal
// payloads may be different measurements, so each gets a new ID.
func (m message) id() string {
	unique := m.random[:]
	var fields map[string]json.RawMessage
	if json.Unmarshal(m.payload, &fields) == nil && fields["id"] != nil {
		unique = m.payload
	}
	digest := sha256.Sum256(append([]byte(m.device+"\x00"+m.topic+"\x00"), unique...))
	return hex.EncodeToString(digest[:16])
}

// The node never calls main.
func main() {}
