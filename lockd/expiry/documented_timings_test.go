package expiry

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/timings"
)

func TestDocumentedTimingOfAnExpiry(t *testing.T) {
	l := newTestLeader(t, 1) // opens a session with the default TTL at time 0
	cmds := l.takeNext()
	if len(cmds) != 1 || cmds[0].GetEndSession() == nil {
		t.Fatalf("the first commands that are due = %v, want the end of the session", cmds)
	}
	timings.Check(t, "| # s | The session expires", time.Duration(l.now))
}
