package recovery

import (
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestSlotWaiterRequeuesAfterItsPlaceExpires checks that a process queues for a semaphore again
// after losing its place. The first place in the queue is a lock with a TTL, which can expire
// during a slow reload. The test makes it expire by stopping the process.
func TestSlotWaiterRequeuesAfterItsPlaceExpires(t *testing.T) {
	t.Parallel()
	s := harness.Start(t, "lock").Shell(t)
	s.MustRun(`$BIN run --slots 1 $M/pool -- true; exec 9<>$M/pool/.queue`)
	s.MustRun(`$BIN run --slots 1 $M/pool -- true 9>&- & waiter=$!; $BIN notices 9 -w 180`)
	s.MustRun(`kill -STOP $waiter; exec 9>&-; flock $M/pool/.queue true; kill -CONT $waiter; wait $waiter`)
}
