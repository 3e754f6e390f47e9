package input

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"time"
	_ "time/tzdata" // many containers name a zone, but have no zone files
)

// UseTZRule sets time.Local from a POSIX rule in $TZ, such as CET-1CEST. Go would otherwise treat
// such a rule as UTC.
func UseTZRule() {
	if tz := strings.TrimPrefix(os.Getenv("TZ"), ":"); strings.ContainsAny(tz, "0123456789") {
		if zone, ok := Zone(tz); ok {
			time.Local = zone
		}
	}
}

// ZoneFrom loads the time zone that an environment variable names. It returns nil if the variable is
// empty.
func ZoneFrom(variable string) (*time.Location, error) {
	name := strings.TrimPrefix(strings.TrimSpace(os.Getenv(variable)), ":")
	if name == "" {
		return nil, nil
	}
	zone, ok := Zone(name)
	if !ok {
		return nil, fmt.Errorf("cannot load the time zone %s=%s", variable, name)
	}
	return zone, nil
}

// Zone loads a time zone from an absolute path, a zone name or a POSIX rule, as tzset(3) does.
func Zone(name string) (*time.Location, bool) {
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

// posixRule matches the start of a POSIX TZ rule: an abbreviation and an offset. Go's parser is
// more lenient, and would mistake the name of a nonexistent zone, such as Etc/GMT+15, for a rule.
var posixRule = regexp.MustCompile(`^([A-Za-z]{3,}|<[^>]+>)[-+]?[0-9]`)

// parsePOSIXRule parses a time zone rule such as CET-1CEST,M3.5.0,M10.5.0/3.
//
// Go accepts such a rule only as the footer of a zone file (RFC 8536), so parsePOSIXRule wraps it
// in a minimal file. The file's only zone is named "?". Go silently uses that zone if the rule is
// malformed, so seeing the name means that parsing failed.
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
