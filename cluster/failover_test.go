package cluster

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// noProcesses is a process table stub that knows nothing about any process. No process has
// ancestors or shares a descriptor with another.
type noProcesses struct{}

type noOwner struct{}

func (noOwner) Has(process.Descriptor) bool         { return false }
func (noOwner) Process() uint32                     { return 0 }
func (noOwner) CompareWithAll()                     {}
func (noOwner) AddFormerParents()                   {}
func (noOwner) Lineage() []uint32                   { return nil }
func (noOwner) HasAllFiles() bool                   { return true }
func (noOwner) Files() iter.Seq2[process.File, int] { return func(func(process.File, int) bool) {} }
func (noProcesses) ReadInfo(uint32) (process.Info, error) {
	return process.Info{}, errors.New("unknown")
}
func (noProcesses) Tgid(uint32) uint32                        { return 0 }
func (noProcesses) Cmdline(uint32) string                     { return "" }
func (noProcesses) Comm(uint32) string                        { return "" }
func (noProcesses) Owner(uint32, process.File) lockd.Owner    { return noOwner{} }
func (noProcesses) Ancestors(uint32) []uint32                 { return nil }
func (noProcesses) IsStuck(process.StuckQuery) (bool, uint64) { return false, 0 }
func hostOf(n *testNode) *lockd.Host                          { return n.host.(*lockd.Host) }

// withLockd runs a real lockd.Host on each node.
func withLockd(o testOptions) testOptions {
	var lastRuns sync.Map // by node
	o.host = func(n *testNode) Host {
		last, _ := lastRuns.Load(n)
		unused, _ := last.([]uint32)
		h := lockd.New(lockd.Config{
			Name: n.name(), Log: n.Node, Version: "test", UnusedInstances: unused, Logger: n.config.Logger, Processes: noProcesses{},
			SessionTTL: 5 * time.Second, OpTimeout: 5 * time.Second,
		})
		lastRuns.Store(n, []uint32{h.InstanceID()})
		return h
	}
	o.started = func(n *testNode) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if err := hostOf(n).Start(ctx); err != nil {
			n.cluster.t.Error(err)
		}
	}
	ending := o.ending
	o.ending = func(n *testNode) {
		if ending != nil {
			ending(n)
		}
		hostOf(n).Close()
	}
	return o
}

// work is a workload whose clients, on all nodes, increment counters under EX locks and create
// files. It records which operations were acknowledged.
type work struct {
	t     testing.TB
	files []uint64

	mu      sync.Mutex
	acked   map[uint64]map[uint64]bool // acknowledged counter values, by file
	unsure  int
	made    map[string]uint64 // files whose creation was acknowledged
	failed  int               // creations whose outcome is unknown
	longest time.Duration

	clients map[*testNode]*clients
}

// clients are the workload goroutines of one running node.
type clients struct {
	stop chan struct{}
	all  sync.WaitGroup
}

func newWork(t testing.TB) *work {
	return &work{t: t, acked: map[uint64]map[uint64]bool{}, made: map[string]uint64{}, clients: map[*testNode]*clients{}}
}

// begin starts the clients of a node.
func (w *work) begin(n *testNode) {
	c := &clients{stop: make(chan struct{})}
	w.mu.Lock()
	w.clients[n] = c
	w.mu.Unlock()
	h := hostOf(n)
	for i := range 4 {
		rnd := rand.New(rand.NewPCG(effort.ConfiguredSeed(), uint64(i)))
		c.all.Go(func() {
			for k := 0; c.running(); k++ {
				w.count(h, uint32(i+1), w.files[rnd.IntN(len(w.files))])
			}
		})
	}
	c.all.Go(func() {
		for k := 0; c.running(); k++ {
			w.make(h, fmt.Sprintf("%s-%d-%d", n.name(), h.Session(), k))
		}
	})
}

func (c *clients) running() bool {
	select {
	case <-c.stop:
		return false
	default:
		return true
	}
}

// end stops a node's clients. If the wait argument is true, it also waits for them to finish.
func (w *work) end(n *testNode, wait bool) {
	w.mu.Lock()
	c := w.clients[n]
	delete(w.clients, n)
	w.mu.Unlock()
	if c == nil {
		return
	}
	close(c.stop)
	if wait {
		c.all.Wait()
	}
}

func count(value []byte) uint64 {
	if len(value) < 8 {
		return 0
	}
	return binary.BigEndian.Uint64(value)
}

// count increments the counter in a file, under an EX lock.
func (w *work) count(h *lockd.Host, pid uint32, file uint64) {
	var l lockd.Lock
	started := time.Now()
	if err := h.Lock(&lockd.Call{PID: pid}, &l, lockd.Request{Ino: file, Mode: queue.EX, Wait: 10 * time.Second}); err != nil {
		time.Sleep(time.Millisecond)
		return
	}
	defer h.Release(&l)
	waited := time.Since(started)

	n := h.View().Node(file)
	next := count(n.Value) + 1
	_, err := h.Commit(nil, &l, &statepb.Commit{Ino: file, BaseGeneration: n.Generation, Change: &statepb.Commit_Whole{
		Whole: binary.BigEndian.AppendUint64(nil, next),
	}})

	w.mu.Lock()
	defer w.mu.Unlock()
	w.longest = max(w.longest, waited)
	switch {
	case err != nil:
		w.unsure++
	case w.acked[file][next]:
		w.t.Errorf("file %d: %d was acknowledged twice", file, next)
	default:
		w.acked[file][next] = true
	}
}

// make creates a file with a unique name.
func (w *work) make(h *lockd.Host, name string) {
	r, err := h.Execute(nil, &statepb.Command{Op: &statepb.Command_Make{Make: &statepb.Make{Parent: state.Root, Name: []byte(name), Perm: 0o600}}})
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case err == nil && r.Code == state.OK:
		w.made[name] = r.Ino
	case r.Code == state.Exists || errors.Is(err, state.Exists):
		w.t.Errorf("%s was made twice", name)
	default:
		w.failed++
	}
}

// check verifies that every acknowledged operation took effect exactly once.
func (w *work) check(c *testCluster) {
	c.agree()
	v := c.leader().view()
	w.mu.Lock()
	defer w.mu.Unlock()

	total := 0
	for file, acked := range w.acked {
		last := count(v.Node(file).Value)
		for k := range acked {
			if k > last {
				w.t.Errorf("file %d: %d was acknowledged, the value is %d", file, k, last)
			}
		}
		if uint64(len(acked)+w.unsure) < last {
			w.t.Errorf("file %d: the value is %d, acknowledged %d, unsure %d", file, last, len(acked), w.unsure)
		}
		total += len(acked)
	}

	for name, ino := range w.made {
		if n := v.Lookup(state.Root, name); n == nil || n.Ino != ino {
			w.t.Errorf("%s was made and is not there", name)
		}
	}

	w.t.Logf("%d counts, %d unsure; %d files, %d unsure; the longest wait %v", total, w.unsure, len(w.made), w.failed, w.longest)
	if total == 0 || len(w.made) == 0 {
		w.t.Error("the workload completed no increment or created no file")
	}
}

// done returns the numbers of acknowledged file creations and counter increments.
func (w *work) done() (files, counts int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, acked := range w.acked {
		counts += len(acked)
	}
	return len(w.made), counts
}

// progress waits until the workload creates a new file, and then until it increments a counter. It
// returns both delays, measured from the start of the call. Creating a file requires only a leader.
// An increment also requires a lock, which a dead host may hold until its session expires.
func (w *work) progress() (file, counted time.Duration) {
	w.t.Helper()
	files, counts := w.done()
	w.mu.Lock()
	more := len(w.clients) // this many creations may already be in flight
	w.mu.Unlock()
	started := time.Now()
	fixture.Eventually(w.t, "a file", func() bool { now, _ := w.done(); return now > files+more })
	file = time.Since(started)
	fixture.Eventually(w.t, "a count", func() bool { _, now := w.done(); return now > counts })
	return file.Round(time.Millisecond), time.Since(started).Round(time.Millisecond)
}

// TestNothingIsLostWhenLeaderChanges runs the workload on three hosts while the leader is
// repeatedly replaced, stopped, killed and partitioned. Every acknowledged operation must take
// effect exactly once, on all hosts.
func TestNothingIsLostWhenLeaderChanges(t *testing.T) {
	w := newWork(t)
	c := newTestCluster(t, 3, withLockd(testOptions{ending: func(n *testNode) { w.end(n, false) }}))
	for _, name := range []string{"x", "y"} {
		r, err := hostOf(c.nodes[0]).Execute(nil, &statepb.Command{Op: &statepb.Command_Make{Make: &statepb.Make{Parent: state.Root, Name: []byte(name), Perm: 0o600}}})
		if err != nil || r.Code != state.OK {
			t.Fatalf("create %s: result %v, error %v", name, r, err)
		}
		w.files = append(w.files, r.Ino)
		w.acked[r.Ino] = map[uint64]bool{}
	}

	c.agree()
	for _, n := range c.nodes {
		w.begin(n)
	}

	rounds := 2
	if effort.IsShort() {
		rounds = 1
	}
	for range rounds {
		for _, step := range []struct {
			name string
			do   func(n *testNode)
		}{
			{"transfer", func(n *testNode) { _ = n.replica.raft.LeadershipTransfer(closeTimeout) }},
			{"stop", func(n *testNode) { n.stop() }},
			{"crash", func(n *testNode) { n.crash() }},
			{"cut off", func(n *testNode) { c.net.Freeze(n.ip()) }},
			{"cut off for a moment", func(n *testNode) {
				c.net.Freeze(n.ip())
				time.Sleep(300 * time.Millisecond)
				c.net.Thaw(n.ip())
			}},
		} {
			n := c.leader()
			step.do(n)
			file, counted := w.progress()
			t.Logf("%s of %s: the next file after %v, the next count after %v", step.name, n.name(), file, counted)
			if n.Node == nil {
				n.again()
				w.begin(n)
			}
			c.net.Thaw(n.ip())
			w.progress()
		}
	}

	for _, n := range c.nodes {
		w.end(n, true)
	}
	w.check(c)
}

// TestFollowerDiskFails repeatedly makes a follower's disk fail during writes, and checks that the
// follower catches up each time the disk recovers.
func TestFollowerDiskFails(t *testing.T) {
	var fails atomic.Pointer[string]
	c := newTestCluster(t, 3, testOptions{config: func(_ int, c *Config) {
		name := c.Name
		c.fault = func(storage.Operation) error {
			if n := fails.Load(); n != nil && *n == name {
				return unix.EIO
			}
			return nil
		}
	}})
	w := newWriter(c)
	for range 8 {
		fails.Store(&c.followers()[0].config.Name)
		w.files(50)
		fails.Store(nil)
		c.agree()
	}
}
func (noProcesses) FindHeir(process.Descriptor, []process.Descriptor) uint32 { return 0 }
