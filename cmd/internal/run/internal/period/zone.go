package period

import (
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/input"
)

// Zone returns the time zone for a schedule, taken from CRON_TZ, TZ or the machine, in that order.
// If a variable names a zone that cannot be loaded, Zone returns an error along with the next
// usable zone.
func Zone() (zone *time.Location, err error) {
	for _, variable := range []string{"CRON_TZ", "TZ"} {
		name := strings.TrimPrefix(strings.TrimSpace(os.Getenv(variable)), ":")
		if name == "" {
			continue
		}
		if zone, ok := input.Zone(name); ok {
			return zone, err
		}
		if err == nil {
			err = fmt.Errorf("cannot load the time zone %s=%s", variable, name)
		}
	}
	return time.Local, err
}
