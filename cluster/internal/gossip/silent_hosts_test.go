package gossip

import (
	"slices"
	"strings"
	"testing"
)

func TestNameNeedsAllAddressesOfOneFamily(t *testing.T) {
	for _, test := range []struct{ addresses, responded, want string }{
		{"10.0.0.1:1", "", "10.0.0.1:1"},
		{"10.0.0.1:1 [fd00::1]:1", "10.0.0.1:1", ""},
		{"10.0.0.1:1 [fd00::1]:1", "[fd00::1]:1", ""},
		{"10.0.0.1:1 10.0.0.2:1 10.0.0.3:1", "10.0.0.1:1 10.0.0.2:1", "10.0.0.3:1"},
	} {
		hasResponded := func(address string) bool { return slices.Contains(strings.Fields(test.responded), address) }
		if got := findSilentAddress(strings.Fields(test.addresses), hasResponded); got != test.want {
			t.Errorf("silent address of %q after responses from %q = %q, want %q", test.addresses, test.responded, got, test.want)
		}
	}
}
