package period

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"time"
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
		if zone, ok := loadZone(name); ok {
			return zone, err
		}
		if err == nil {
			err = fmt.Errorf("cannot load the time zone %s=%s", variable, name)
		}
	}
	return time.Local, err
}

// loadZone loads a zone by its file, by its name, or from a POSIX rule, as tzset(3) does.
func loadZone(name string) (*time.Location, bool) {
	if strings.HasPrefix(name, "/") {
		data, _ := os.ReadFile(name) // the next call rejects an empty file
		zone, err := time.LoadLocationFromTZData(name, data)
		return zone, err == nil
	}
	if zone, err := time.LoadLocation(name); err == nil {
		return zone, true
	}
	return parsePOSIXRule(name)
}

// posixRule matches the start of a rule: an abbreviation and an offset. Go is more lenient, and
// would take a missing zone such as Etc/GMT+15 for a rule.
var posixRule = regexp.MustCompile(`^([A-Za-z]{3,}|<[^>]+>)[-+]?[0-9]`)

// parsePOSIXRule parses a rule such as CET-1CEST,M3.5.0,M10.5.0/3. Go reads such rules only as the
// footer of a zone file (RFC 8536), so this builds a file with no transitions and one zone, "?".
// Go falls back to that zone if the footer is malformed.
func parsePOSIXRule(rule string) (*time.Location, bool) {
	header := "TZif2" + strings.Repeat("\x00", 15+4*4) + "\x00\x00\x00\x01" + "\x00\x00\x00\x02"
	block := header + "\x00\x00\x00\x00\x00\x00" + "?\x00"
	zone, err := time.LoadLocationFromTZData(rule, []byte(block+block+"\n"+rule+"\n"))
	if err != nil || !posixRule.MatchString(rule) {
		return nil, false
	}
	abbreviation, _ := time.Unix(0, 0).In(zone).Zone()
	return zone, abbreviation != "?"
}
