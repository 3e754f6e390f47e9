package period

import (
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/input"
)

// Zone returns the time zone of a schedule: that of CRON_TZ, else that of TZ, else the machine's.
// If a variable names a zone that cannot be loaded, Zone returns an error along with the next zone
// in that order.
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
