package lease

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/tests/support/timings"
)

func TestDocumentedTimingsOfALease(t *testing.T) {
	l := Open(ownSession, state.DefaultTTL, Renewal{})
	timings.Check(t, "The default of # s suits", state.DefaultTTL)
	timings.Check(t, "The last renewal may already be # s old", time.Duration(l.RenewalDue()))
	timings.Check(t, "| # s | The host is in jeopardy", time.Duration(l.JeopardyStart()))
	if got, want := time.Duration(l.RenewalDue()), timings.RenewalInterval(t); got != want {
		t.Errorf("a renewal is due after %v, but the manual says %v", got, want)
	}
	if got, want := time.Duration(l.End()), timings.LeaseDuration(t); got != want {
		t.Errorf("the lease expires after %v, but the manual says %v", got, want)
	}
}
