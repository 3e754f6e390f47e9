package input

import (
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
)

var (
	// dnsName allows underscores, which are common in container names.
	dnsName = regexp.MustCompile(`^\w[\w-]*(\.\w[\w-]*)*\.?$`)
	// endsInNumber matches what can only be a mistyped IP address: no top-level domain is a number.
	endsInNumber = regexp.MustCompile(`(^|\.)[0-9]+\.?$`)
)

func isLongLabel(label string) bool { return len(label) > 63 }

// CheckHost returns an error unless host is a valid IP address or DNS name.
func CheckHost(host string) error {
	switch {
	case net.ParseIP(host) != nil:
		return nil
	case !dnsName.MatchString(host) || len(host) > 253 || slices.ContainsFunc(strings.Split(host, "."), isLongLabel):
		return fmt.Errorf("%q is neither an IP address nor a DNS name", host)
	case endsInNumber.MatchString(host):
		return fmt.Errorf("%q is not an IP address: expected four numbers up to 255 without leading zeros", host)
	}
	return nil
}
