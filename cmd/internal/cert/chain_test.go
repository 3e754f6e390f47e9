package cert

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

func TestExpiryIsTheEarliestInTheChain(t *testing.T) {
	for name, test := range map[string]struct {
		roots                    []int // lifetimes in days, like the next three
		intermediate, host, want int
		warning                  string
	}{
		"root":         {[]int{2}, 100, 365, 2, "name=root"},
		"intermediate": {[]int{100}, 2, 365, 2, "name=intermediate"},
		"host":         {[]int{100}, 100, 2, 2, "lockfs cert host"},
		"all at once":  {[]int{2}, 2, 2, 2, "name=root"},
		"renewed root": {[]int{2, 500}, 20, 365, 20, "name=intermediate"},
	} {
		t.Run(name, func(t *testing.T) {
			k := newKit(t)
			start := k.clock
			keys, err := ParseAuthority(k.ca)
			fixture.Must(t, err)
			describe := func(name string, days int) *x509.Certificate {
				return &x509.Certificate{
					Subject: pkix.Name{CommonName: name}, NotBefore: start, NotAfter: start.AddDate(0, 0, days),
					BasicConstraintsValid: true, IsCA: name != "host", IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
				}
			}
			sign := func(name string, days int, issuer string) Pair {
				p, err := signCert(describe(name, days), keys.key, describe(issuer, days), keys.key)
				fixture.Must(t, err)
				return p
			}

			var roots []Pair
			for _, days := range test.roots {
				roots = append(roots, sign("root", days, "root"))
			}
			k.trust(roots...)
			host := sign("host", test.host, "intermediate")
			host.Cert = slices.Concat(host.Cert, sign("intermediate", test.intermediate, "root").Cert)
			k.put(host)

			s, err := k.load("127.0.0.1")
			fixture.Must(t, err)
			if want := start.AddDate(0, 0, test.want); !s.Expires().Equal(want) {
				t.Errorf("Expires() = %v, want %v", s.Expires(), want)
			}
			if log := k.log.String(); !strings.Contains(log, "expires soon") || !strings.Contains(log, test.warning) {
				t.Errorf("log = %q, want a warning with %q", log, test.warning)
			}
		})
	}
}
