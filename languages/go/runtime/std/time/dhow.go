// Gives package time its zones, for which a container has no files.

package time

import (
	"syscall"
	_ "time/tzdata"
)

func initLocal() {
	name, _ := syscall.Getenv("TZ")
	if name != "" && name[0] == ':' {
		name = name[1:]
	}
	if zone, err := loadLocation(name, nil); name != "" && err == nil {
		localLoc = *zone
	} else {
		initUTC()
	}
}
