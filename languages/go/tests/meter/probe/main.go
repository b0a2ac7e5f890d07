// Probe is the image's second program.
package main

import "os"

func main() {
	os.Stdout.WriteString("probe " + os.Args[1] + "\n")
}
