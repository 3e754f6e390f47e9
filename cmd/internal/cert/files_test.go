package cert

import "testing"

func TestOnlyRootCanShareAKeyWithAGroup(t *testing.T) {
	const root, daemon = 0, 7420
	for _, c := range []struct {
		file   keyAccess
		reader int
		want   bool
	}{
		{keyAccess{daemon, 0o600}, daemon, true},
		{keyAccess{daemon, 0o640}, daemon, false},
		{keyAccess{root, 0o440}, daemon, true},
		{keyAccess{root, 0o660}, daemon, false},
		{keyAccess{root, 0o444}, daemon, false},
		{keyAccess{root, 0o640}, root, false},
	} {
		if got := c.file.isPrivateFor(c.reader); got != c.want {
			t.Errorf("%+v is private for uid %d = %v, want %v", c.file, c.reader, got, c.want)
		}
	}
}
