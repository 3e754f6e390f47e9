package lockd_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// crowd simulates processes on several hosts that lock and release at random, and models what each
// one holds and waits for.
type crowd struct {
	*many
	mu sync.Mutex
	// inos holds a directory, three files in it, a file elsewhere, and a file for byte ranges.
	inos    []uint64
	dir     uint64
	ordered bool // processes lock in a fixed order and never convert, so cannot deadlock
	end     time.Time
	people  []*person
	seen    uint64            // log index of the last deadlock checked
	stuck   map[int]time.Time // when each wait, by number, was first seen in a cycle
	waits   int
	found   int
	over    chan struct{} // closed when the test fails, to interrupt all waits
}

// fail fails the test and stops all processes. The caller must hold mu.
func (c *crowd) fail(format string, args ...any) {
	if c.over == nil {
		return
	}
	c.Errorf(format, args...)
	c.end = time.Time{}
	close(c.over)
	c.over = nil
}

// goesOn reports whether the test should continue: it has not failed, and the given time has not
// been reached.
func (c *crowd) goesOn(until time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.over != nil && time.Now().Before(until)
}

// person models a single-threaded process.
type person struct {
	host  int
	pid   uint32
	rng   *rand.Rand
	held  []*stay // locks currently held
	waits *stay   // the current wait, or nil
	past  []*stay
}

// stay is the model's record of one lock or wait, including when it started and ended.
type stay struct {
	n          int
	ino        uint64
	mode       queue.Mode
	ranged     bool
	isBounded  bool // the wait has a timeout, so it must not be part of a deadlock
	lock       *lockd.Lock
	begin, end time.Time // end is zero while it lasts
}

func (s *stay) at(t time.Time) bool {
	return !s.begin.After(t) && (s.end.IsZero() || !s.end.Before(t))
}

// conflict reports whether the wait w is blocked by another process's lock h.
func (c *crowd) conflict(w, h *stay) bool {
	if w.ranged || h.ranged {
		return w.ranged && h.ranged
	}
	mode, wanted := h.mode, w.mode
	switch {
	case w.ino == h.ino:
	case w.ino == c.dir && slices.Contains(c.inos[1:4], h.ino):
		mode = mode.Intent()
	case h.ino == c.dir && slices.Contains(c.inos[1:4], w.ino):
		wanted = wanted.Intent()
	default:
		return false
	}
	return mode != queue.None && wanted != queue.None && !queue.Compatible(mode, wanted)
}

func (p *person) sleep(most time.Duration) { time.Sleep(time.Duration(p.rng.Int64N(int64(most)))) }

// live simulates the process p, which takes, converts and releases locks at random until the run
// ends.
func (c *crowd) live(p *person) {
	end := c.end
	for c.goesOn(end) {
		p.sleep(150 * time.Millisecond)
		switch n := p.rng.IntN(10); {
		case len(p.held) == 4 || (n < 3 && len(p.held) > 0):
			c.letGo(p, p.rng.IntN(len(p.held)))
		case n < 5 && len(p.held) > 0 && !c.ordered:
			c.convert(p, p.held[p.rng.IntN(len(p.held))])
		default:
			c.take(p)
		}
	}
	for len(p.held) > 0 {
		c.letGo(p, 0)
	}
}

// begins records that p has started waiting.
func (c *crowd) begins(p *person, w *stay) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waits++
	w.n, w.begin = c.waits, time.Now()
	p.waits = w
	p.past = append(p.past, w)
}

// ends is called when the simulated process p stops waiting, and records the outcome. After an
// error, it releases all of p's locks.
func (c *crowd) ends(p *person, err error) {
	c.mu.Lock()
	w := p.waits
	w.end, p.waits = time.Now(), nil
	if errors.Is(err, lockd.ErrDeadlock) {
		c.found++
	}
	if err == nil {
		h := *w
		h.begin, h.end = w.end, time.Time{}
		p.held, p.past = append(p.held, &h), append(p.past, &h)
	}
	c.mu.Unlock()
	switch {
	case err == nil || errors.Is(err, lockd.ErrDeadlock) || errors.Is(err, lockd.ErrTimeout) || errors.Is(err, lockd.ErrInterrupted) || errors.Is(err, lockd.ErrBusy):
	default:
		c.Errorf("host %d, process %d: %v", p.host+1, p.pid, err)
	}
	for err != nil && len(p.held) > 0 {
		c.letGo(p, 0)
	}
}

// take requests a random lock that the process does not already hold.
func (c *crowd) take(p *person) {
	i := p.rng.IntN(len(c.inos))
	for _, h := range p.held {
		at := slices.Index(c.inos, h.ino)
		// Two processes that share the directory can still deadlock on the files below it.
		if at == i || (c.ordered && (at > i || (h.ino == c.dir && i < 4))) {
			return
		}
	}
	modes := []queue.Mode{queue.EX, queue.EX, queue.PW, queue.PR, queue.PR, queue.CW, queue.CR}
	w := &stay{ino: c.inos[i], mode: modes[p.rng.IntN(len(modes))], ranged: i == len(c.inos)-1}
	h := c.hosts[p.host]
	cancel := make(chan struct{})
	call := &lockd.Call{PID: p.pid, UID: 1000, Cancel: cancel}
	c.mu.Lock()
	over := c.over
	c.mu.Unlock()
	patience := time.Hour
	if p.rng.IntN(4) == 0 {
		patience = time.Duration(p.rng.Int64N(int64(3 * time.Second)))
	}
	done := make(chan struct{})
	defer close(done)
	go func() {
		select {
		case <-over:
			close(cancel)
		case <-time.After(patience):
			close(cancel)
		case <-done:
		}
	}()
	c.begins(p, w)
	if w.ranged {
		_, err := h.LockRange(call, w.ino, p.wholeRange(), true)
		c.ends(p, err)
		return
	}
	w.lock = new(lockd.Lock)
	r := lockd.Request{Ino: w.ino, Mode: w.mode}
	if p.rng.IntN(4) == 0 {
		r.Wait = time.Duration(p.rng.Int64N(int64(3 * time.Second)))
	}
	c.mu.Lock()
	w.isBounded = r.Wait > 0
	c.mu.Unlock()
	if p.rng.IntN(10) == 0 {
		r.Flags = queue.NoQueue
	}
	c.ends(p, h.Lock(call, w.lock, r))
}

func (p *person) wholeRange() lockd.Range {
	return lockd.Range{Owner: uint64(p.pid), Write: true, Start: 0, End: 9, PID: p.pid}
}

// convert converts a lock of the process to a stronger or weaker mode.
func (c *crowd) convert(p *person, s *stay) {
	mode := []queue.Mode{queue.EX, queue.PR, queue.CR}[p.rng.IntN(3)]
	if s.ranged || mode == s.mode {
		return
	}
	w := &stay{ino: s.ino, mode: mode, lock: s.lock, isBounded: p.rng.IntN(2) == 0}
	r := lockd.Request{Mode: mode}
	if w.isBounded {
		r.Wait = 3 * time.Second
	}
	c.begins(p, w)
	err := c.hosts[p.host].Convert(&lockd.Call{PID: p.pid, UID: 1000}, s.lock, r)
	if err == nil {
		c.mu.Lock()
		s.end = time.Now()
		p.held = slices.DeleteFunc(p.held, func(x *stay) bool { return x == s })
		c.mu.Unlock()
	}
	c.ends(p, err)
}

func (c *crowd) letGo(p *person, i int) {
	c.mu.Lock()
	s := p.held[i]
	s.end = time.Now()
	p.held = slices.Delete(p.held, i, i+1)
	c.mu.Unlock()
	if s.ranged {
		if err := c.hosts[p.host].UnlockRange(nil, s.ino, p.wholeRange()); err != nil {
			c.Error(err)
		}
		return
	}
	c.hosts[p.host].Release(s.lock)
}

// look checks that no deadlock in the model has lasted longer than a second, and that every
// deadlock found by the cluster was real.
func (c *crowd) look() {
	synctest.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	edges := make([][]int, len(c.people))
	for i, p := range c.people {
		for j, q := range c.people {
			holdsUp := func(h *stay) bool { return c.conflict(p.waits, h) && (h.ino != p.waits.ino || !c.above(p)) }
			if i != j && p.waits != nil && !p.waits.isBounded && slices.ContainsFunc(q.held, holdsUp) {
				edges[i] = append(edges[i], j)
			}
		}
	}
	stuck := make(map[int]time.Time)
	for i, p := range c.people {
		if !reaches(edges, i, i, make([]bool, len(edges))) {
			continue
		}
		since, ok := c.stuck[p.waits.n]
		if !ok {
			since = time.Now()
		}
		stuck[p.waits.n] = since
		if d := time.Since(since); d > time.Second {
			c.fail("host %d, process %d is in a deadlock for %v:\n%s", p.host+1, p.pid, d, c.describe())
		}
	}
	c.stuck = stuck
	for _, x := range c.hosts[0].View().Deadlocks() {
		if x.Index > c.seen {
			c.seen = x.Index
			c.judge(x)
		}
	}
}

// above reports whether p's request for a file is still queued at the file's directory, waiting for
// an intent. Such a request is not yet blocked by the holders of the file itself.
func (c *crowd) above(p *person) bool {
	for r := range c.hosts[0].View().Reports(p.waits.ino) {
		if r.IsWait() && r.Tgid == p.pid && r.WaitsAt != r.Ino {
			return true
		}
	}
	return false
}

func reaches(edges [][]int, from, to int, seen []bool) bool {
	return slices.ContainsFunc(edges[from], func(i int) bool {
		if i == to {
			return true
		}
		if seen[i] {
			return false
		}
		seen[i] = true
		return reaches(edges, i, to, seen)
	})
}

// judge checks that a recorded deadlock was real. Each of its waits and locks must have existed at
// the time of detection.
func (c *crowd) judge(x *state.DeadlockRecord) {
	if c.ordered {
		for _, p := range x.Members {
			c.Logf("wait %+v\nby %d %+v", *p.Wait, p.Cause, *p.Blocker)
		}
		for l := range c.hosts[0].View().AllHostLocks() {
			c.Logf("host lock %+v", l)
		}
		c.fail("found a deadlock in an ordered run: %+v\n%s", *x, c.describe())
	}
	t := time.Unix(0, x.Time)
	find := func(host string, pid uint32, r *state.Report) *stay {
		for _, p := range c.people {
			if c.hosts[p.host].Name() != host || p.pid != pid {
				continue
			}
			for _, s := range p.past {
				if s.ino == r.Ino && s.at(t) && (s.mode == r.Mode || s.ranged) {
					return s
				}
			}
		}
		return nil
	}
	for i, p := range x.Members {
		wait, key := find(p.Host, p.Wait.Tgid, p.Wait), find(p.BlockerHost, p.Blocker.Tgid, p.Blocker)
		next := x.Members[(i+1)%len(x.Members)].Wait
		switch {
		case wait == nil || key == nil:
			c.fail("member %d of %+v did not exist at that time: %+v, %+v", i, *x, *p.Wait, *p.Blocker)
		case wait.isBounded:
			c.fail("wait %+v has a timeout, but is part of a deadlock", *wait)
		case p.Cause == state.CauseLock && !c.conflict(wait, key):
			c.fail("wait %+v is not blocked by %+v", *wait, *key)
		case p.Blocker.Tgid != next.Tgid || p.BlockerHost != x.Members[(i+1)%len(x.Members)].Host:
			c.fail("blocker %+v does not belong to the next waiter, %+v", *p.Blocker, *next)
		case p.Wait.Since > x.Members[0].Wait.Since:
			c.fail("%+v is younger than the victim", *p.Wait)
		}
	}
}

func (c *crowd) describe() (text string) {
	for _, p := range c.people {
		text += fmt.Sprintf("host%d:%d", p.host+1, p.pid)
		for _, h := range p.held {
			text += fmt.Sprintf(" has %d %v,", h.ino, h.mode)
		}
		if p.waits != nil {
			text += fmt.Sprintf(" waits for %d %v", p.waits.ino, p.waits.mode)
		}
		text += "\n"
	}
	v := c.hosts[0].View()
	for r := range v.AllReports() {
		text += fmt.Sprintf("report %v\n", r.ToProto())
	}
	for _, x := range v.Suspicions() {
		text += fmt.Sprintf("suspicion %+v\n", *x)
	}
	return text
}

// randomRun runs one simulation for 30 s of fake time, and returns the number of deadlocks.
func randomRun(t *testing.T, seed uint64, ordered bool) (found int) {
	rng := rand.New(rand.NewPCG(seed, 0))
	hosts(t, 1+int(seed%3), func(m *many) {
		c := &crowd{many: m, ordered: ordered, end: time.Now().Add(20 * time.Second), stuck: map[int]time.Time{}, over: make(chan struct{})}
		c.dir = m.make("/d/")
		c.inos = append(c.inos, c.dir, m.make("/d/a"), m.make("/d/b"), m.make("/d/c"), m.make("/y"), m.make("/r"))
		var work sync.WaitGroup
		for i := range 3 + rng.IntN(7) {
			p := &person{host: i % len(m.hosts), pid: uint32(i + 1), rng: rand.New(rand.NewPCG(seed, uint64(i+1)))}
			c.people = append(c.people, p)
			work.Go(func() { c.live(p) })
		}
		for end := c.end.Add(10 * time.Second); c.goesOn(end); c.look() {
			faketime.Sleep(20 * time.Millisecond)
		}
		c.mu.Lock()
		for _, p := range c.people {
			if p.waits != nil {
				c.fail("host %d, process %d waits still:\n%s", p.host+1, p.pid, c.describe())
			}
		}
		c.mu.Unlock()
		work.Wait()
		faketime.Sleep(time.Second)
		if found = c.found; t.Failed() {
			return
		}
		if len(m.hosts[0].View().Suspicions()) > 0 {
			t.Error("suspicions are left")
		}
		for r := range m.hosts[0].View().AllReports() {
			t.Errorf("a report is left: %+v", *r)
		}
	})
	return found
}

// TestCycleWithATimeoutHidesNoDeadlock repeats a random run in which a deadlock shares a lock with a
// cycle that a timeout will end.
func TestCycleWithATimeoutHidesNoDeadlock(t *testing.T) {
	randomRun(t, 1233406078, false)
}

// TestRandomDeadlocks runs random workloads, and checks that the cluster finds every deadlock and
// no false ones. Some workloads take their locks in a fixed order, and so cannot deadlock.
// LOCKFS_DEADLOCK_RUNS sets the number of runs of each kind, and LOCKFS_DEADLOCK_FROM sets the
// first seed.
func TestRandomDeadlocks(t *testing.T) {
	runs, first := uint64(12), uint64(1)
	if n, err := strconv.ParseUint(os.Getenv("LOCKFS_DEADLOCK_RUNS"), 10, 64); err == nil {
		runs = n
	}
	if n, err := strconv.ParseUint(os.Getenv("LOCKFS_DEADLOCK_FROM"), 10, 64); err == nil {
		first = n
	}
	found := 0
	for seed := first; seed < first+runs; seed++ {
		for _, ordered := range []bool{false, true} {
			if !t.Run(fmt.Sprintf("%d,ordered=%v", seed, ordered), func(t *testing.T) { found += randomRun(t, seed, ordered) }) {
				return
			}
		}
	}
	t.Logf("%d deadlocks", found)
	if found == 0 {
		t.Error("no deadlock in any run")
	}
}
