// Package recovery tests what a lockfs daemon leaves behind when it stops, and what the next one
// makes of it: after kill -9, after SIGTERM, with a damaged data directory and on a full disk.
package recovery

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/actor"
	"github.com/lockfs/lockfs/tests/harness"
)

func TestMain(m *testing.M) {
	harness.EnterMountNamespace()
	harness.Main(m, map[string]harness.Program{"actor": actor.Program, "changes": changesProgram, "change-names": changeNamesProgram})
}

const (
	// time to live of sessions whose end a test may wait for; a busy disk delays renewals for less
	// than that
	ttl    = 5 * time.Second
	hour   = "1h"            // time to live of sessions whose end no test may wait for
	margin = 3 * time.Minute // the limit for every single wait
)

// prepareDaemon creates the directories of a daemon with all views.
func prepareDaemon(t *testing.T, args ...string) *harness.Daemon {
	t.Helper()
	return harness.Prepare(t, harness.Options{Views: []string{"lock", "posix", "dlmfs"}, Args: args})
}

// parseNumber returns the number in a text, or 0 if there is none.
func parseNumber(s string) uint64 {
	n, _ := strconv.ParseUint(s, 10, 64)
	return n
}

// waitForResult repeats a call until it has the wanted result.
func waitForResult(t *testing.T, a *actor.Actor, want, call string) {
	t.Helper()
	harness.WaitUntil(t, margin, call+" returns "+want, func() (string, bool) {
		got := a.Call(call)
		return got, got == want
	})
}

// mustRefuseStart starts the daemon, which must exit with this code and a message that has these
// words.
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
