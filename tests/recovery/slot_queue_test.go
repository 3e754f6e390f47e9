package recovery

import (
	"testing"

	"github.com/lockfs/lockfs/tests/harness"
)

// TestSlotWaiterRequeuesAfterItsPlaceExpires pauses the first process in a semaphore's queue until
// the lock that reserves its position has expired. A slow reload has the same effect. When the
// process resumes, it must queue again.
func TestSlotWaiterRequeuesAfterItsPlaceExpires(t *testing.T) {
	t.Parallel()
	s := harness.Start(t, "lock").Shell(t)
	s.MustRun(`$BIN run --slots 1 $M/pool -- true; exec 9<>$M/pool/.queue`)
	s.MustRun(`$BIN run --slots 1 $M/pool -- true 9>&- & waiter=$!; $BIN notices 9 -w 180`)
	s.MustRun(`kill -STOP $waiter; exec 9>&-; flock $M/pool/.queue true; kill -CONT $waiter; wait $waiter`)
}
