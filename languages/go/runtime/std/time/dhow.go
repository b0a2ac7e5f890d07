// Gives package time its zones, for which a container has no files.

package time

import (
	"internal/stringslite"
	"syscall"
	_ "time/tzdata"
)

const systemZone = "/etc/localtime"

// initLocal takes the zone from TZ, which is a name or a path, or else from the system's file. As on Linux, a zone that
// cannot be loaded is UTC.
func initLocal() {
	name, isSet := syscall.Getenv("TZ")
	if !isSet {
		name = systemZone
	}
	name = stringslite.TrimPrefix(name, ":")
	var directories []string
	if stringslite.HasPrefix(name, "/") {
		directories = []string{""}
	}
	zone, err := loadLocation(name, directories)
	if err != nil {
		localLoc.name = "UTC"
		return
	}
	localLoc = *zone
	if name == systemZone {
		localLoc.name = "Local"
	}
}
