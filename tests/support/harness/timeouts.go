package harness

import (
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/effort"
)

// These timeouts exist only to detect hangs. They are far longer than even a busy machine with a
// slow disk needs.
var (
	startTimeout   = 3 * time.Minute * timeScale  // for a daemon to become ready
	commandTimeout = 3 * time.Minute * timeScale  // for a shell command to finish
	stopTimeout    = 60 * time.Second * timeScale // for a daemon to exit
	// clusterTimeout limits the wait for a cluster to form, elect a leader or readmit a host.
	clusterTimeout = 3 * time.Minute * timeScale
)

// LongTTL is the session TTL for a test that must not see a session expire: it pauses or partitions
// a host for longer than the default TTL allows, or shows that nobody waits for an expiry.
const LongTTL = time.Minute

// scaleSessionTTL makes LongTTL the default on an emulated machine, which is too slow for the usual one.
func scaleSessionTTL() {
	if timeScale == 1 {
		return
	}
	if err := os.Setenv("LOCKFS_SESSION_TTL", LongTTL.String()); err != nil {
		exitWith(err)
	}
}

// soonLimit is the timeout of WaitSoon. It is far longer than a busy machine needs, and shorter than
// LongTTL.
var soonLimit = 20 * time.Second * timeScale

// timeScale is the factor by which the harness's timeouts are multiplied. It is 1 unless
// LOCKFS_TEST_PATIENCE is set, as it is on emulated machines, which are many times slower.
var timeScale = func() time.Duration {
	n, _ := strconv.Atoi(os.Getenv("LOCKFS_TEST_PATIENCE")) // 0 if it is not set
	return time.Duration(max(n, 1))
}()

// Rounds scales n, the default number of iterations of a randomized test. The number is multiplied
// by LOCKFS_CHAOS, which `make chaos` sets. It is halved in a short run and reduced further on
// emulated machines, but the result is never less than min(n, 10).
func Rounds(n int) int {
	factor, _ := strconv.Atoi(os.Getenv("LOCKFS_CHAOS")) // 0 if it is not set
	divisor := int(timeScale)
	if effort.IsShort() {
		divisor *= 2
	}
	return max(n*max(factor, 1)/divisor, min(n, 10))
}

// WaitUntil calls the callback every 50 ms until it returns true. If the time limit expires first,
// the test fails. The failure message includes the description of the condition and the last state
// that the callback returned.
func WaitUntil(t testing.TB, limit time.Duration, condition string, try func() (state string, ok bool)) {
	t.Helper()
	for end := time.Now().Add(limit); ; time.Sleep(50 * time.Millisecond) {
		state, ok := try()
		if ok {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("not within %v: %s; last state:\n%s", limit, condition, state)
		}
	}
}
