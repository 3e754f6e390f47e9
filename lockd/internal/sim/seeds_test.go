package sim

import (
	"fmt"
	"os"
	"reflect"
	"strconv"
	"testing"

	"github.com/lockfs/lockfs/tests/support/effort"
)

// seeds is the number of seeds in a long run. A plain `go test` runs a third of them.
const seeds = 150

func TestSim(t *testing.T) {
	if one := os.Getenv("LOCKFS_SIM_SEED"); one != "" {
		seed, err := strconv.ParseUint(one, 10, 64)
		if err != nil {
			t.Fatalf("LOCKFS_SIM_SEED: %v", err)
		}
		runSeed(t, seed, true, new(counts))
		return
	}
	n := uint64(seeds)
	if effort.IsShort() {
		n /= 3
	}
	if many := os.Getenv("LOCKFS_SIM_SEEDS"); many != "" {
		var err error
		if n, err = strconv.ParseUint(many, 10, 64); err != nil {
			t.Fatalf("LOCKFS_SIM_SEEDS: %v", err)
		}
	}
	var total counts
	var first uint64
	if from := os.Getenv("LOCKFS_SIM_FROM"); from != "" {
		first, _ = strconv.ParseUint(from, 10, 64)
	}
	for seed := first; seed < first+n; seed++ {
		if os.Getenv("LOCKFS_SIM_PROGRESS") != "" {
			fmt.Fprintln(os.Stderr, "seed", seed)
		}
		runSeed(t, seed, false, &total)
		if t.Failed() {
			return
		}
	}
	t.Logf("%d seeds: %s", n, total.String())
	if n >= seeds {
		total.requireAll(t)
	}
}

func TestRetreatsDoNotStallTheEarliestRequest(t *testing.T) {
	for _, seed := range []uint64{
		91000056, // a try-lock meets a holder, and another try-lock at the gate
		91000478, // the same, once it is queued
		913177,   // it returns from a retreat behind a later request
		9301821,  // it has retreated, and later requests still have their intents
		47111691, // it has retreated to the root, and later requests have reached its directory first
	} {
		s := newSim(seed)
		s.cfg.makeOrderly()
		runSim(t, s)
	}
}

func TestOldLevelRecoversOnceAnUnseenConversionIsCanceled(t *testing.T) {
	runSim(t, newSim(1041766211))
}

// runSeed makes a run with faults, and for about a quarter of the seeds an orderly run too.
func runSeed(t *testing.T, seed uint64, verbose bool, total *counts) {
	runs := []*sim{newSim(seed)}
	if seed%11 < 3 { // no other choice depends on this remainder
		orderly := newSim(seed)
		orderly.cfg.makeOrderly()
		runs = append(runs, orderly)
	}
	for _, s := range runs {
		s.verbose = verbose
		runSim(t, s)
		total.add(&s.counts)
	}
}

func runSim(t *testing.T, s *sim) {
	seed := s.seed
	s.tracef("seed %d: %+v", seed, s.cfg)
	defer func() {
		if p := recover(); p != nil {
			failed, ok := p.(failure)
			if !ok {
				s.printTrace(t)
				t.Logf("seed %d: panic at %s; LOCKFS_SIM_SEED=%d shows all", seed, s.formatTime(), seed)
				panic(p)
			}
			s.printTrace(t)
			t.Errorf("seed %d, at %s: %s\nrun it again: LOCKFS_SIM_SEED=%d go test ./lockd/internal/sim -run TestSim -v",
				seed, s.formatTime(), failed, seed)
		}
	}()
	s.run()
}

// failure is the value with which the simulation panics when an invariant is broken.
type failure string

func (s *sim) failf(format string, args ...any) { panic(failure(fmt.Sprintf(format, args...))) }

// printTrace logs the last events.
func (s *sim) printTrace(t *testing.T) {
	if s.verbose {
		return
	}
	for i := range len(s.trace) {
		if line := s.trace[(s.traceNext+i)%len(s.trace)]; line != "" {
			t.Log(line)
		}
	}
}

func (s *sim) formatTime() string { return fmt.Sprintf("%.6fs", float64(s.now)/1e9) }

func (s *sim) tracef(format string, args ...any) {
	line := s.formatTime() + " " + fmt.Sprintf(format, args...)
	if s.verbose {
		fmt.Println(line)
		return
	}
	s.trace[s.traceNext%len(s.trace)] = line
	s.traceNext = (s.traceNext + 1) % len(s.trace)
}

// counts tallies how often each kind of event occurred.
type counts struct {
	Events, Entries, Grants, Cached, Waits, Refused, Lost, Deadlocks, Cancels, Commits, GivenUp, Removals, Moves, Replaced int
	SharedUnlinked, KeptUnlinked, MadeAgain, Removable, Links, LinkRemovals                                                int

	InOrder, OutOfOrder int // see checkOrder

	Left, LeftLate, Adopted, Reclaimed, TimedOut int // persistent locks

	// OverQuota counts the commands that exceeded a per-user limit. The other fields add up samples
	// of the non-root users' usage, so that requireAll can check that each kind of usage occurred.
	OverQuota, UserBytes, UserRanges, UserLocks int

	Fenced, FenceChanges, Kills, LeftToExpire int

	Crashes, Forgotten, Partitions, Pauses, LeaderPauses, LogsHeld, LeasesLost, Elections, Survived, Stale, Snapshots, TakeOvers int
	Upgrades, Raises                                                                                                             int
	Renewals, Expired, Delays, Digests, Suspicions, Verdicts, SelfDeadlocks                                                      int

	Batches, RelayedLeases, Referrals, SilentRelays, CutOffRelays, LaggingRelays, SlowRelays, FeedGaps int
}

func (c *counts) add(d *counts) {
	to, from := reflect.ValueOf(c).Elem(), reflect.ValueOf(d).Elem()
	for i := range to.NumField() {
		to.Field(i).SetInt(to.Field(i).Int() + from.Field(i).Int())
	}
}

// requireAll fails the test for each kind of event that never occurred, because the simulation
// would then be testing less than it should.
func (c *counts) requireAll(t *testing.T) {
	v := reflect.ValueOf(c).Elem()
	for i := range v.NumField() {
		if v.Field(i).Int() == 0 {
			t.Errorf("no event of kind %s occurred in any run", v.Type().Field(i).Name)
		}
	}
	if c.Events < 500_000 {
		t.Errorf("the runs had only %d events, want at least 500000", c.Events)
	}
}

func (c *counts) String() string { return fmt.Sprintf("%+v", *c) }
