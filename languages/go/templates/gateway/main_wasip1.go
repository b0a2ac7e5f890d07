// The two triggers of spin.toml: one stores each MQTT message, and one forwards the stored ones.
package main

import (
	"crypto/rand"
	"fmt"
	"strconv"
	"strings"
	"time"

	"example.com/{{name}}/internal/spin"
)

// A run starts no request after this time, so that it usually ends before the next one begins.
const runTime = 8 * time.Second

func init() {
	spin.HandleMessage = store
	spin.HandleCron = forward
}

// store handles a message. If it fails, the node keeps the message and tries it again.
func store(topic string, payload []byte) error {
	m := message{device: spin.Variable("device"), topic: topic, payload: payload, time: time.Now()}
	rand.Read(m.random[:])
	r, err := newReading(m)
	if err != nil {
		return err
	}
	sizeMiB, err := strconv.ParseUint(spin.Variable("outbox_mib"), 10, 32)
	if err != nil {
		return fmt.Errorf("`outbox_mib` is not a number: %w", err)
	}
	box, err := openOutbox()
	if err != nil {
		return err
	}
	return box.add(r, int64(sizeMiB))
}

// forward writes, logs and sends nothing if the outbox is empty.
func forward() error {
	started := time.Now()
	box, err := openOutbox()
	if err != nil {
		return err
	}
	url := strings.TrimRight(spin.Variable("receiver"), "/") + "/readings"
	for time.Since(started) < runTime {
		b, err := box.oldest()
		if err != nil || len(b.ids) == 0 {
			return err
		}
		if err := post(url, b.body()); err != nil {
			return fmt.Errorf("forwarding to %s failed: %w", url, err)
		}
		if err := box.remove(b); err != nil || !b.hasMore {
			return err
		}
	}
	return nil
}

func post(url string, body []byte) error {
	status, err := spin.Post(url, map[string]string{"content-type": "application/json"}, body)
	// A captive portal or a server's default page answers 200, so that is no confirmation.
	if err == nil && status != 204 {
		return fmt.Errorf("the status is %d, not 204", status)
	}
	return err
}
