package load

import (
	"errors"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "worker" {
		PrepareProcess()
		if err := RunWorker(os.Stdin, os.Stdout, Files, CollectGarbage); err != nil {
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}

// A service is a fake, in-memory lock service. Each of its flags makes it violate one guarantee, so
// that tests can check that the workloads detect the violation.
type service struct {
	mu     sync.Mutex
	free   sync.Cond
	held   map[string]bool
	values map[string][]byte

	shares  bool         // grants a held lock to another client
	tries   bool         // a try-lock succeeds although the lock is held
	forgets bool         // a read sometimes returns the previous value
	reads   atomic.Int64 // counts reads, so that forgets can pick every 100th
	before  map[string][]byte
	down    atomic.Bool // every call fails
}

func newService() *service {
	s := &service{held: map[string]bool{}, values: map[string][]byte{}, before: map[string][]byte{}}
	s.free.L = &s.mu
	return s
}

func (s *service) dial(string) (Client, error)                  { return s, nil }
func (s *service) Close() error                                 { return nil }
func (s *service) Lock(name string) (Lock, error)               { return memoryLock{s, name}, nil }
func (s *service) Fresh(name string) (Lock, error)              { return memoryLock{s, name}, nil }
func (s *service) Value(name string) (Value, error)             { return memoryValue{s, name}, nil }
func (s *service) LinearizableValue(name string) (Value, error) { return s.Value(name) }
func (s *service) take(name string, wait bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.held[name] && !s.shares {
		if !wait {
			return s.tries
		}
		s.free.Wait()
	}
	s.held[name] = true
	return true
}

var errDown = errors.New("down")

type memoryLock struct {
	s    *service
	name string
}

func (l memoryLock) Acquire() error {
	if l.s.down.Load() {
		return errDown
	}
	l.s.take(l.name, true)
	time.Sleep(10 * time.Microsecond) // otherwise one client might take the unfair lock every time
	return nil
}

func (l memoryLock) Try() (bool, error) { return l.s.take(l.name, false), nil }

func (l memoryLock) Release() error {
	if l.s.down.Load() {
		return errDown
	}
	l.s.mu.Lock()
	defer l.s.mu.Unlock()
	delete(l.s.held, l.name)
	l.s.free.Broadcast()
	return nil
}

func (l memoryLock) Remove() error { return nil }

type memoryValue struct {
	s    *service
	name string
}

func (v memoryValue) Read(p []byte) (int, error) {
	v.s.mu.Lock()
	defer v.s.mu.Unlock()
	if v.s.forgets && v.s.reads.Add(1)%100 == 0 {
		return copy(p, v.s.before[v.name]), nil
	}
	return copy(p, v.s.values[v.name]), nil
}

func (v memoryValue) Write(p []byte) error {
	v.s.mu.Lock()
	defer v.s.mu.Unlock()
	v.s.before[v.name] = v.s.values[v.name]
	v.s.values[v.name] = append([]byte(nil), p...)
	return nil
}

func (v memoryValue) Remove() error { return nil }

// job returns a short Job for the named workload.
func job(name string) Job {
	return Job{Workload: name, Clients: 4, Addresses: []string{"a", "b"}, For: 20 * time.Millisecond, Locks: 100}
}

func measure(t *testing.T, s *service, j Job) (Figures, error) {
	t.Helper()
	c := StartGoroutines(j.Workers(), s.dial)
	defer c.Close()
	return c.Measure(j)
}

// TestEveryWorkloadReturnsFigures runs the workloads against a fake lock service, and checks that
// each one succeeds and reports its measurements.
func TestEveryWorkloadReturnsFigures(t *testing.T) {
	for _, w := range Workloads {
		if w.Files {
			continue
		}
		t.Run(w.Name, func(t *testing.T) {
			s, j := newService(), job(w.Name)
			held := 0
			if w.Name == "W4" {
				j.Held = func() error { held = len(s.held); return nil }
			}
			if w.Name == "W5" {
				j.Outage = func() error {
					s.down.Store(true)
					time.AfterFunc(30*time.Millisecond, func() { s.down.Store(false) })
					return nil
				}
			}
			f, err := measure(t, s, j)
			if err != nil {
				t.Fatal(err)
			}
			if f.Ops == 0 || f.OpsPerSecond <= 0 || f.Max < f.P50 {
				t.Errorf("figures = %+v, want operations, a positive rate and Max >= P50", f)
			}
			if h := f.HandOff; (h != nil) != (w.Name == "W3" || w.Name == "W8") || (h != nil && (h.MostShare < 1 || h.LeastShare > 1 || h.WaitToFair <= 0)) {
				t.Errorf("HandOff = %+v, want plausible shares for W3 and W8, and nil otherwise", h)
			}
			if w.Name == "W4" && (held != 100 || f.Ops != 100) {
				t.Errorf("%d held, %d counted, want 100", held, f.Ops)
			}
			if o := f.Outage; (o != nil) != (w.Name == "W5") || (o != nil && (o.NewLock < 30*time.Millisecond || o.WarmGap < 30*time.Millisecond || o.Failures == 0)) {
				t.Errorf("Outage = %+v, want failures and gaps of at least 30ms for W5, and nil otherwise", o)
			}
			if n := f.News; (n != nil) != (w.HasWriter) || (n != nil && (n.Changes < 2 || n.Max == 0)) {
				t.Errorf("News = %+v, want at least two changes if there is a writer, and nil otherwise", n)
			}
		})
	}
}

// TestFlawedServiceFailsTheWorkload checks that a workload fails, instead of reporting figures, if
// the service violates mutual exclusion or lets a value revert.
func TestFlawedServiceFailsTheWorkload(t *testing.T) {
	shares := func(s *service) { s.shares = true }
	tries := func(s *service) { s.tries = true }
	for _, c := range []struct {
		workload string
		flaw     func(*service)
		want     string
	}{
		{"W1", tries, "mutual exclusion violated"},
		{"W2", shares, "mutual exclusion violated"},
		{"W3", shares, "mutual exclusion violated"},
		{"W4", tries, "mutual exclusion violated"},
		{"W6", shares, "mutual exclusion violated"},
		{"W7", func(s *service) { s.forgets = true }, "went back"},
		{"W8", shares, "mutual exclusion violated"},
		{"W9", tries, "mutual exclusion violated"},
	} {
		t.Run(c.workload, func(t *testing.T) {
			var err error
			// Repeat, because a single run may miss the flaw.
			for end := time.Now().Add(time.Minute); err == nil && time.Now().Before(end); {
				s := newService()
				c.flaw(s)
				_, err = measure(t, s, job(c.workload))
			}
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("error %v, want one that says %q", err, c.want)
			}
		})
	}
}

// TestUnlockedJobSkipsExclusionCheck checks that a job with Unlocked set does not verify that locks
// are exclusive.
func TestUnlockedJobSkipsExclusionCheck(t *testing.T) {
	s, j := newService(), job("W2")
	s.shares, j.Unlocked = true, true
	if _, err := measure(t, s, j); err != nil {
		t.Error(err)
	}
}

// TestArena checks that the workers' shared record of the lock's holder (see arena) detects a
// second holder, and a release by a worker that does not hold the lock.
func TestArena(t *testing.T) {
	var a arena
	if _, handOff, err := a.noteAcquire(1, 10); handOff || err != nil {
		t.Fatalf("first noteAcquire: handOff = %v, err = %v; want false, nil", handOff, err)
	}
	if _, _, err := a.noteAcquire(2, 11); err == nil {
		t.Error("noteAcquire accepted a second holder")
	}
	if err := a.noteRelease(1, 20); err != nil {
		t.Fatal(err)
	}
	if since, handOff, err := a.noteAcquire(2, 25); since != 5 || !handOff || err != nil {
		t.Fatalf("noteAcquire after a release = %d, %v, %v; want 5, true, nil", since, handOff, err)
	}
	if err := a.noteRelease(1, 30); err == nil {
		t.Error("noteRelease accepted a worker that is not the holder")
	}
}

// TestFiles runs the workloads on a local directory, and checks that they remove their files.
// Opening a local file takes no lock, so mutual exclusion is checked only with flock(2).
func TestFiles(t *testing.T) {
	c, err := StartProcesses(5+mixedReaders, "worker")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for _, w := range Workloads {
		// Skip the workload "W5", which needs a leader, and the workload "kept", which relies on
		// the ctime. On a local file system, two writes may leave the same ctime.
		if w.Name == "W5" || w.Name == "kept" {
			continue
		}
		for _, by := range []string{"flock", "open"} {
			j := job(w.Name)
			j.Addresses, j.Unlocked = []string{by + ":" + dir}, by == "open"
			if j.Unlocked && !w.Beside {
				continue
			}
			if f, err := c.Measure(j); err != nil || f.Ops == 0 {
				c.Close()
				t.Fatalf("%s by %s: %v, %d operations", w.Name, by, err, f.Ops)
			}
		}
	}
	c.Close()
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
	if c, err = StartProcesses(4, "worker"); err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	j := job("W3")
	j.Addresses = []string{"open:" + dir}
	if _, err := c.Measure(j); err == nil || !strings.Contains(err.Error(), "mutual exclusion violated") {
		t.Errorf("W3 with open(2) in a local directory: err = %v, want a mutual exclusion violation", err)
	}
}

func TestMedianRanksByThroughput(t *testing.T) {
	got := Median([]Figures{{OpsPerSecond: 3}, {OpsPerSecond: 1}, {OpsPerSecond: 2}})
	if got.OpsPerSecond != 2 {
		t.Errorf("median throughput = %v, want 2", got.OpsPerSecond)
	}
}
