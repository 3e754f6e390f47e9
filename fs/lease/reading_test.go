package lease

import (
	"testing"

	"github.com/lockfs/lockfs/fs/ioc"
)

// A holder is killed at its deadline, and needs the margin to die before the lease expires.
func TestDeadlineLeavesAMarginBeforeTheLeaseExpires(t *testing.T) {
	r := ReadingOf(1000*ms, ioc.Lease{Left: 8000 * ms, SessionTTL: 10_000 * ms})
	if want := 8750 * ms; r.Deadline != want {
		t.Errorf("deadline for a lease that expires at 9s = %v, want %v", r.Deadline, want)
	}
}
