package daemon

import (
	"testing"

	"github.com/lockfs/lockfs/fs"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

func TestOnlyLongHostListIsCached(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var cache hostListCache
		check := func(hosts, want int) {
			t.Helper()
			if got := len(cache.get(func() []fs.HostStatus { return make([]fs.HostStatus, hosts) })); got != want {
				t.Errorf("%d hosts are listed, want %d", got, want)
			}
		}
		check(3, 3)
		check(1000, 1000)
		check(1001, 1000)
		faketime.Sleep(2 * hostListLifetime)
		check(1001, 1001)
	})
}
