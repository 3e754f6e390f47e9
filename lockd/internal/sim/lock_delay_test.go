package sim

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

const lockDelaySeeds = 40

// newLockDelaySim returns a run in which holders of /slow often lose their sessions, while the
// leader changes. An ordinary run rarely sees a lock delay from start to end.
func newLockDelaySim(seed uint64) *sim {
	s := newSim(seed)
	s.cfg = config{
		hasLockDelay: true, hosts: 3, voters: 3, procs: 1, length: 10 * second,
		crash: 0.2, pause: 0.1, depose: 0.5,
		stepInterval: 100 * ms, idleMax: 1000, cohort: 1, waitLimit: 300 * ms, reportInterval: 50 * ms,
	}
	return s
}

func TestLockDelaysLastTheirFullTime(t *testing.T) {
	checked := 0
	for seed := range uint64(lockDelaySeeds) {
		s := newLockDelaySim(seed)
		runSim(t, s)
		checked += s.Delays
	}
	t.Logf("%d lock delays were checked", checked)
	if want := lockDelaySeeds / 2; checked < want {
		t.Errorf("want at least %d checked lock delays", want)
	}
}

func TestShortLockDelayIsNoticed(t *testing.T) {
	for name, bug := range map[string]func(*statepb.Renew){
		"the countdown runs too fast":           func(op *statepb.Renew) { op.Now *= 2 },
		"the leaders' clocks count as the same": func(op *statepb.Renew) { op.Clock = 1 },
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(lockDelaySeeds) {
				s := newLockDelaySim(seed)
				s.cfg.corruptRenewal = bug
				if found := s.runUntilFailure(); strings.HasPrefix(string(found), "the lock delay") {
					t.Logf("seed %d: %s", seed, found)
					return
				}
			}
			t.Errorf("none of %d seeds found a short lock delay", lockDelaySeeds)
		})
	}
}

// runUntilFailure returns the invariant that the run breaks, if any.
func (s *sim) runUntilFailure() (found failure) {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case failure:
			found = p
		default:
			panic(p)
		}
	}()
	s.run()
	return ""
}
