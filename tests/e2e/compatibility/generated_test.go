package compatibility

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/released"
)

var searchTime = flag.Duration("search-time", 0, "generate programs for this long, instead of a fixed number")

const (
	minPrograms = 250
	// Several programs run in parallel, each in its own directory, because some only wait.
	workerCount = 3
	maxFailures = 20

	// A program that takes longer than dropAfter on the release is taken to wait forever.
	dropAfter = 2 * time.Second
	// This build gets much longer, so that a busy machine is not mistaken for a difference.
	failAfter = time.Minute
)

func TestGeneratedProgramsWorkAsWithTheLastRelease(t *testing.T) {
	harness.NeedMounts(t)
	toolsets, seed := installedToolsets(t), effort.Seed(t)
	c := &comparison{t: t, counts: map[string]int{}, reported: map[string]bool{}}
	c.before = startPlace(t, released.Last.BuildProgram(t))
	c.after = startPlace(t, "")
	c.disk = localDisk(t)
	c.search(seed, toolsets)
}

// comparison runs programs on the last release and on this build.
type comparison struct {
	t                   *testing.T
	before, after, disk place

	mu       sync.Mutex
	counts   map[string]int  // of programs, by outcome
	reported map[string]bool // see isNewKind
}

// A program's outcome is one of these, or the name of an intended difference.
const (
	agreed   = "gave the same result"
	dropped  = "were dropped, because they kept waiting on the release"
	unstable = "were dropped, because their result varies on the release"
	failed   = "failed"
	repeated = "failed like an earlier one"
)

func (c *comparison) search(seed uint64, toolsets []toolset) {
	deadline := time.Now().Add(*searchTime)
	var started atomic.Uint64
	var workers sync.WaitGroup
	for range workerCount {
		workers.Go(func() {
			for c.count(failed) < maxFailures {
				number := started.Add(1)
				if number > minPrograms && time.Now().After(deadline) {
					return
				}
				random := rand.New(rand.NewPCG(seed, number))
				s := setting{mount: pick(random, mounts), tools: pick(random, toolsets)}
				p := generateProgram(random, s.view)
				s.events = p.predictableEvents()
				c.record(c.judge(s, p))
			}
		})
	}
	workers.Wait()

	for outcome, count := range c.counts {
		c.t.Logf("%6d %s", count, outcome)
	}
	if c.counts[agreed] < c.counts[dropped]+c.counts[unstable] {
		c.t.Error("most programs were dropped, so the comparison says little")
	}
}

func (c *comparison) record(outcome string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.counts[outcome]++
}

func (c *comparison) count(outcome string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.counts[outcome]
}

// results are what one program gave on the release and on this build.
type results struct{ before, after string }

func (r results) differ() bool { return r.before != stillWaiting && r.before != r.after }

func (c *comparison) runBoth(s setting, p program) (r results) {
	r.before = c.before.run(c.t, s, p.script(), dropAfter)
	if r.before != stillWaiting {
		r.after = c.after.run(c.t, s, p.script(), failAfter)
	}
	return r
}

// judge runs a program, and returns its outcome. It reports a difference that is not intended.
func (c *comparison) judge(s setting, p program) (outcome string) {
	r := c.runBoth(s, p)
	switch {
	case r.before == stillWaiting:
		return dropped
	case !r.differ():
		return agreed
	}

	p = p.shrink(func(simpler program) bool {
		simplerResults := c.runBoth(s, simpler)
		if simplerResults.differ() {
			r = simplerResults
		}
		return simplerResults.differ()
	})
	for _, d := range intendedDifferences {
		if d.explains(s, p) {
			return "differed as intended: " + d.name
		}
	}
	if c.variesOnRelease(s, p, r.before) {
		return unstable
	}
	if !c.isNewKind(s, p) {
		return repeated
	}
	c.t.Errorf("this script differs from %s on a %s mount, with the tools of %s:\n\n%s\n"+
		"--- with %s\n%s\n--- with this build\n%s\n--- on a local disk, as a hint\n%s",
		released.Last.Name, s.mount, s.tools.name, p.script(),
		released.Last.Name, r.before, r.after, c.disk.run(c.t, s, p.script(), dropAfter))
	return failed
}

// isNewKind reports whether no failure so far had the same mount and traits. Otherwise the commonest
// bug would use up maxFailures.
func (c *comparison) isNewKind(s setting, p program) bool {
	kind := fmt.Sprint(s.mount, p.trace())
	c.mu.Lock()
	defer c.mu.Unlock()
	isNew := !c.reported[kind]
	c.reported[kind] = true
	return isNew
}

// variesOnRelease reports whether the release can also give another result. A result that varies
// only with this build is a difference like any other.
func (c *comparison) variesOnRelease(s setting, p program, result string) bool {
	const attempts = 10
	for range attempts {
		if c.before.run(c.t, s, p.script(), failAfter) != result {
			return true
		}
	}
	return false
}
