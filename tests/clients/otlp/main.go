// Runs the OTLP receiver of the OpenTelemetry Collector on the given address, and prints each log record that it
// accepts as a line of JSON.
package main

import (
	"context"
	"encoding/json"
	"log"
	"os"
	"sync"

	"go.opentelemetry.io/collector/component"
	"go.opentelemetry.io/collector/component/componenttest"
	"go.opentelemetry.io/collector/confmap"
	"go.opentelemetry.io/collector/consumer"
	"go.opentelemetry.io/collector/pdata/plog"
	"go.opentelemetry.io/collector/receiver"
	"go.opentelemetry.io/collector/receiver/otlpreceiver"
)

var stdout sync.Mutex

func printRecords(_ context.Context, logs plog.Logs) error {
	stdout.Lock()
	defer stdout.Unlock()
	encoder := json.NewEncoder(os.Stdout)
	for _, resource := range logs.ResourceLogs().All() {
		for _, scope := range resource.ScopeLogs().All() {
			for _, record := range scope.LogRecords().All() {
				err := encoder.Encode(map[string]any{
					"resource":   resource.Resource().Attributes().AsRaw(),
					"attributes": record.Attributes().AsRaw(),
					"time":       record.Timestamp().AsTime().UTC(),
					"body":       record.Body().AsRaw(),
				})
				if err != nil {
					return err
				}
			}
		}
	}
	return nil
}

func serve(ctx context.Context, address string) error {
	factory := otlpreceiver.NewFactory()
	config := factory.CreateDefaultConfig()
	protocols := map[string]any{"http": map[string]any{"endpoint": address}}
	if err := confmap.NewFromStringMap(map[string]any{"protocols": protocols}).Unmarshal(config); err != nil {
		return err
	}
	next, err := consumer.NewLogs(printRecords)
	if err != nil {
		return err
	}
	settings := receiver.Settings{
		ID:                component.NewID(factory.Type()),
		TelemetrySettings: componenttest.NewNopTelemetrySettings(),
	}
	logs, err := factory.CreateLogs(ctx, settings, config, next)
	if err != nil {
		return err
	}
	return logs.Start(ctx, componenttest.NewNopHost())
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: otlp-receiver HOST:PORT")
	}
	if err := serve(context.Background(), os.Args[1]); err != nil {
		log.Fatal(err)
	}
	select {}
}
