// The program runs once each time the CronJob is due. A nonzero exit code fails the Job.
package main

import (
	"fmt"
	"time"

	_ "example.com/{{name}}/internal/wasmnet" // Connects net/http to the Pod's network.
)

func main() {
	fmt.Println(report(time.Now()))
}

func report(now time.Time) string {
	return "Hello from {{name}}! It is " + now.UTC().Format("15:04") + " UTC."
}
