package harness

import (
	"os"
	"strconv"
	"testing"
	"time"
)

// These limits end a wait that would never end by itself. They are far above what a busy machine
// with a slow disk needs.
var (
	startTimeout   = 3 * time.Minute * timeScale  // for a daemon to become ready
	commandTimeout = 3 * time.Minute * timeScale  // for a command of a shell
	stopTimeout    = 60 * time.Second * timeScale // for a daemon to exit
	// for a cluster to form, to elect a leader or to take a host back
	clusterTimeout = 3 * time.Minute * timeScale
)

// LongTTL is the time to live of a session that must not end, also on a busy machine.
const LongTTL = time.Minute

// UseLongSessions makes LongTTL the default of the daemons that this process starts.
func UseLongSessions() {
	if err := os.Setenv("LOCKFS_SESSION_TTL", LongTTL.String()); err != nil {
		exitWith(err)
	}
}

// soonLimit is shorter than the sessions of the tests that use it: a command that ends within it did
// not wait for the end of a session.
var soonLimit = 20 * time.Second * timeScale

// timeScale multiplies the limits of this file. LOCKFS_TEST_PATIENCE sets it on emulated machines, which are
// many times slower.
var timeScale = func() time.Duration {
	n, _ := strconv.Atoi(os.Getenv("LOCKFS_TEST_PATIENCE")) // 0 if it is not set
	return time.Duration(max(n, 1))
}()

// Rounds returns how many times a test repeats random events: n times, LOCKFS_CHAOS times as often
// (make chaos), half as often with -short, and still less often on an emulated machine.
func Rounds(n int) int {
	factor, _ := strconv.Atoi(os.Getenv("LOCKFS_CHAOS")) // 0 if it is not set
	divisor := int(timeScale)
	if testing.Short() {
		divisor *= 2
	}
	return max(n*max(factor, 1)/divisor, min(n, 10))
}

// WaitUntil calls try every 50 ms until it returns true. After the limit it fails the test with the
// description of the condition and with the state that try returned last.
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
