// Package faketime runs tests on the fake clock of testing/synctest.
//
// Use it instead of calling synctest.Test directly, which can crash the race detector. The Go 1.26
// runtime fires all timers of a synctest bubble in a single race detector context, and corrupts
// that context if two threads fire timers concurrently (go.dev/issue/78156).
package faketime

import (
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
)

// maxProcsMu keeps a parallel test from restoring GOMAXPROCS while another test relies on it.
var maxProcsMu sync.Mutex

// Test is like synctest.Test. Under the race detector, it sets GOMAXPROCS to 1 while test runs.
// The detector still finds races, because it looks for missing synchronization and does not need
// the accesses to overlap in time.
func Test(t *testing.T, test func(*testing.T)) {
	t.Helper()
	if raceEnabled {
		maxProcsMu.Lock()
		defer maxProcsMu.Unlock()
		defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	}
	synctest.Test(t, test)
}
