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
	"time"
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

// Sleep advances the fake clock, and then waits until all other goroutines are blocked. After
// time.Sleep alone, a test races with every timer that is due at the same instant. Only the test's
// own goroutine may call it.
func Sleep(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}
