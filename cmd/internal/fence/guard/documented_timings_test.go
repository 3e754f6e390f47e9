package guard

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/fence/watchdog"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/tests/support/timings"
)

// The session is last renewed at time 0, and the fence has one process to kill. The manual rounds
// these figures down to whole seconds.
func TestDocumentedTimingsOfAFence(t *testing.T) {
	lease := &Lease{End: timings.LeaseDuration(t), TTL: state.DefaultTTL}
	g := &guard{targets: map[targetKey]*target{{pid: 1}: nil}}
	survived := func(h *holder) time.Duration {
		h.lease = lease
		return (g.killTime(h.groupKey()) - timings.RenewalInterval(t)).Truncate(time.Second)
	}

	var kill, reset, command holder
	// The daemon refuses a watchdog whose timeout is longer than a quarter of the session TTL.
	reset.Watchdog = &Watchdog{Timeout: watchdog.Driver{}.TimeoutFor(lease.TTL / 4)}
	command.Commands = []string{"true"}
	timings.Check(t, "[fence](fencing.md) | # s |", survived(&kill))
	timings.Check(t, "a `reset` fence or a `fence-command` | # s |", survived(&reset))
	timings.Check(t, "a `reset` fence or a `fence-command` | # s |", survived(&command))

	withOneProcess := g.killTime(kill.groupKey())
	for pid := range 10_000 {
		g.targets[targetKey{pid: pid}] = nil
	}
	earlier := withOneProcess - g.killTime(kill.groupKey())
	timings.Check(t, "starts to stop them up to # s earlier", earlier+timePerTarget)
}
