// The program runs once each time the CronJob is due. A nonzero exit code fails the Job.
package main

import (
	"fmt"
	"time"
)

func main() {
	fmt.Println(report(time.Now()))
}

func report(now time.Time) string {
	return "Hello from {{name}}! It is " + now.UTC().Format("15:04") + " UTC."
}
