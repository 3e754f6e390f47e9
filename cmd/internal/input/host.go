package input

import (
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
)

var (
	// dnsName matches a DNS name. It allows underscores, which are common in container names.
	dnsName = regexp.MustCompile(`^\w[\w-]*(\.\w[\w-]*)*\.?$`)
	// endsInNumber matches a name whose last label is a number. No top-level domain is numeric, so
	// such a name must be a mistyped IP address.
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
