// Package recovery tests what a lockfs daemon leaves behind when it stops, and how its successor
// recovers: after kill -9, after SIGTERM, with a damaged data directory, and on a full disk.
package recovery

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestMain(m *testing.M) {
	harness.Main(m, map[string]harness.Program{"actor": actor.Program, "changes": changesProgram, "change-names": changeNamesProgram})
}

const (
	// ttl is the session TTL for tests that may wait for a session to expire. It is long enough
	// that a renewal delayed by a busy disk still arrives in time.
	ttl    = 5 * time.Second
	hour   = "1h"            // a session TTL or drain that no test may wait out
	margin = 3 * time.Minute // timeout for any single wait
)

// prepareDaemon returns a daemon that mounts the lock, posix and dlmfs views. It creates the
// directories but does not start the daemon.
func prepareDaemon(t *testing.T, args ...string) *harness.Daemon {
	t.Helper()
	return harness.Prepare(t, harness.Options{Views: []string{"lock", "posix", "dlmfs"}, Args: args})
}

// parseNumber parses s as a decimal number. It returns 0 if s is not a number.
func parseNumber(s string) uint64 {
	n, _ := strconv.ParseUint(s, 10, 64)
	return n
}

// waitForResult repeats an actor's call until it returns the expected result.
func waitForResult(t *testing.T, a *actor.Actor, want, call string) {
	t.Helper()
	harness.WaitUntil(t, margin, call+" returns "+want, func() (string, bool) {
		got := a.Call(call)
		return got, got == want
	})
}

// mustRefuseStart starts the daemon, and checks that it exits with the given code and a message
// that contains all the given words.
func mustRefuseStart(t *testing.T, d *harness.Daemon, code int, words ...string) {
	t.Helper()
	r := d.MustRefuse()
	if r.Code != code {
		t.Errorf("exit code %d, want %d", r.Code, code)
	}
	for _, w := range words {
		if !strings.Contains(r.Out, w) {
			t.Errorf("the message does not contain %q:\n%s", w, r.Out)
		}
	}
	t.Logf("exit code %d: %s", r.Code, strings.TrimSpace(r.Out))
}
