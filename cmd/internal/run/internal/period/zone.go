package period

import (
	"time"

	"github.com/lockfs/lockfs/cmd/internal/input"
)

// Zone returns the time zone for a schedule, taken from CRON_TZ, TZ or the machine, in that order.
// It fails if the variable names a zone that cannot be loaded.
func Zone() (*time.Location, error) {
	zone, err := input.ZoneFrom("CRON_TZ")
	if zone != nil || err != nil {
		return zone, err
	}
	zone, err = input.ZoneFrom("TZ")
	if zone != nil || err != nil {
		return zone, err
	}
	return time.Local, nil
}
