package raftadapter

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/tests/support/faketime"
)

// fakeTarget is a batchTarget whose entries are committed by the test.
type fakeTarget struct {
	mu       sync.Mutex
	limit    time.Duration
	term     uint64
	appends  []string // each is the data of the entries that raft would have stored together
	isPaused bool
	futures  []*fakeFuture
	// queue, if not nil, makes submit block until the test closes it.
	queue chan struct{}
}

type fakeFuture struct {
	raft.ApplyFuture
	done chan struct{}
	err  error
}

func (f *fakeFuture) Error() error {
	<-f.done
	return f.err
}

func (f *fakeTarget) change(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
}

func (f *fakeTarget) holdLimit() (limit time.Duration) {
	f.change(func() { limit = f.limit })
	return limit
}

func (f *fakeTarget) CurrentTerm() (term uint64) {
	f.change(func() { term = f.term })
	return term
}

func (f *fakeTarget) pauseAppends() func() {
	f.change(func() {
		f.isPaused = true
		f.appends = append(f.appends, "")
	})
	return func() { f.change(func() { f.isPaused = false }) }
}

func (f *fakeTarget) submit(entry raft.Log) raft.ApplyFuture {
	var queue chan struct{}
	f.change(func() { queue = f.queue })
	if queue != nil {
		<-queue
	}

	future := &fakeFuture{done: make(chan struct{})}
	f.change(func() {
		if !f.isPaused {
			f.appends = append(f.appends, "")
		}
		f.appends[len(f.appends)-1] += string(entry.Data)
		f.futures = append(f.futures, future)
	})
	return future
}

// resolve gives all submitted entries the given result.
func (f *fakeTarget) resolve(err error) {
	f.change(func() {
		for _, future := range f.futures {
			future.err = err
			close(future.done)
		}
		f.futures = nil
	})
	synctest.Wait()
}

// batcherRig uses a batcher as the EntryRouter does: one goroutine waits for the futures in order.
type batcherRig struct {
	*fakeTarget
	t       *testing.T
	batcher *batcher
	sent    chan raft.ApplyFuture
	results chan error
}

const testHoldLimit = 20 * time.Millisecond

func testBatcher(t *testing.T, test func(*batcherRig)) {
	faketime.Test(t, func(t *testing.T) {
		target := &fakeTarget{limit: testHoldLimit}
		r := &batcherRig{
			fakeTarget: target, t: t, batcher: newBatcher(target), sent: make(chan raft.ApplyFuture, 1000), results: make(chan error, 1000),
		}
		go func() {
			for future := range r.sent {
				r.results <- future.Error()
			}
		}()
		defer func() {
			close(r.sent)
			r.batcher.flush()
			r.resolve(nil)
		}()
		test(r)
	})
}

func (r *batcherRig) propose(entries ...string) {
	for _, data := range entries {
		r.sent <- r.batcher.apply(raft.Log{Data: []byte(data)})
	}
}

func (r *batcherRig) expectAppends(want ...string) {
	r.t.Helper()
	synctest.Wait()
	var got []string
	r.change(func() { got = slices.Clone(r.appends) })
	if !slices.Equal(got, want) {
		r.t.Fatalf("appends = %.200q, want %.200q", got, want)
	}
}

func (r *batcherRig) expectResults(want ...error) {
	r.t.Helper()
	synctest.Wait()
	var got []error
	for len(r.results) > 0 {
		got = append(got, <-r.results)
	}
	if !slices.EqualFunc(got, want, errors.Is) {
		r.t.Fatalf("results = %v, want %v", got, want)
	}
}

func TestBatcherKeepsOneBatchInFlight(t *testing.T) {
	testBatcher(t, func(r *batcherRig) {
		r.propose("a", "b", "c")
		faketime.Sleep(testHoldLimit / 2)
		r.expectAppends("a")

		r.resolve(nil)
		r.propose("d") // a host's reaction to the result
		faketime.Sleep(lingerTime)
		r.expectAppends("a", "bcd")
		r.expectResults(nil)

		r.resolve(nil)
		r.expectResults(nil, nil, nil)
		r.propose("e")
		r.expectAppends("a", "bcd", "e")
	})
}

func TestBatcherDoesNotLingerForASingleClient(t *testing.T) {
	testBatcher(t, func(r *batcherRig) {
		r.propose("a")
		faketime.Sleep(testHoldLimit / 2)
		r.propose("b") // a follower can apply an entry before the leader does
		r.resolve(nil)
		r.expectAppends("a", "b")
	})
}

func TestBatcherHoldsNothingWhereItDoesNotPay(t *testing.T) {
	testBatcher(t, func(r *batcherRig) {
		r.propose("a", "b")
		r.change(func() { r.limit = 0 })
		r.propose("c") // must not overtake b
		r.resolve(nil)
		r.propose("d", "e")
		r.expectAppends("a", "bc", "d", "e")
	})
}

func TestBatcherGivesUpOnAStuckBatch(t *testing.T) {
	testBatcher(t, func(r *batcherRig) {
		r.propose("a", "b")
		faketime.Sleep(testHoldLimit - 1)
		r.propose("c")
		r.expectAppends("a")
		faketime.Sleep(time.Nanosecond)
		r.expectAppends("a", "bc")
		r.resolve(raft.ErrLeadershipLost)
		r.expectResults(raft.ErrLeadershipLost, raft.ErrLeadershipLost, raft.ErrLeadershipLost)
	})
}

func TestBatcherSubmitsAFullBatch(t *testing.T) {
	for name, entries := range map[string][]string{
		"entries": slices.Repeat([]string{"b"}, MaxAppendEntries),
		"bytes":   {"b", strings.Repeat("b", MessageBytes-1)},
	} {
		t.Run(name, func(t *testing.T) {
			testBatcher(t, func(r *batcherRig) {
				last := len(entries) - 1
				r.propose("a")
				r.propose(entries[:last]...)
				r.expectAppends("a")
				r.propose(entries[last], "c")
				r.expectAppends("a", strings.Join(entries, ""))
			})
		})
	}
}

func TestBatcherKeepsHeldEntriesOutOfALaterTerm(t *testing.T) {
	testBatcher(t, func(r *batcherRig) {
		r.propose("a", "b")
		r.change(func() { r.term++ })
		r.propose("c") // this host was elected again, but b must not be missing before c
		r.resolve(raft.ErrLeadershipLost)
		r.expectResults(raft.ErrLeadershipLost, raft.ErrNotLeader, raft.ErrNotLeader)
		r.expectAppends("a", "")
	})
}

// With a hung disk, raft's queue fills up. Results that are already known must not wait for that.
func TestBatcherReportsResultsWhileRaftsQueueIsFull(t *testing.T) {
	testBatcher(t, func(r *batcherRig) {
		r.propose("a", "b")
		r.batcher.flush()
		queue := make(chan struct{})
		r.change(func() { r.queue = queue })
		r.propose("c")
		faketime.Sleep(2 * testHoldLimit)

		r.resolve(nil)
		r.expectResults(nil, nil)
		close(queue)
		r.expectAppends("a", "b", "c")
	})
}

// alwaysHolding is a batchTarget that holds entries whatever the speed of the disk.
type alwaysHolding struct{ batchTarget }

func (alwaysHolding) holdLimit() time.Duration { return patient }

func TestHeldEntriesAreCommittedBeforeATransfer(t *testing.T) {
	_, leader := startIdleCluster(t, 3)
	r := leader.adapted
	r.batcher.target = alwaysHolding{r.batcher.target}
	first := r.ApplyLog(raft.Log{Data: []byte("first")})
	held := r.ApplyLog(raft.Log{Data: []byte("held")})
	must(t, r.LeadershipTransfer(patient))
	must(t, first.Error())
	must(t, held.Error())
	if !leader.values.get()["held"] {
		t.Error("the former leader has not applied the held entry")
	}
}

// localTransport gives a raft without peers the requests of a Transport.
type localTransport struct {
	raft.Transport
	requests chan raft.RPC
}

func (l localTransport) Consumer() <-chan raft.RPC { return l.requests }

// countingLog counts the appends to a log.
type countingLog struct {
	*raft.InmemStore
	appends atomic.Int32
}

func (l *countingLog) StoreLogs(entries []*raft.Log) error {
	l.appends.Add(1)
	return l.InmemStore.StoreLogs(entries)
}

// startSoleLeader starts the raft of a single voter, and waits until it leads and is idle.
func startSoleLeader(t *testing.T) (batchedRaft, *countingLog) {
	c := raft.DefaultConfig()
	c.LocalID = "sole"
	c.Logger = hclog.NewNullLogger()
	c.BatchApplyCh = true
	c.MaxAppendEntries = MaxAppendEntries
	address, network := raft.NewInmemTransport("")
	trans := &Transport{requests: make(chan raft.RPC)}
	log := &countingLog{InmemStore: raft.NewInmemStore()}
	r, err := raft.NewRaft(c, &valueList{}, log, log, raft.NewDiscardSnapshotStore(), localTransport{network, trans.requests})
	must(t, err)
	t.Cleanup(func() { must(t, r.Shutdown().Error()) })

	must(t, r.BootstrapCluster(raft.Configuration{Servers: []raft.Server{{ID: c.LocalID, Address: address}}}).Error())
	<-r.LeaderCh()
	synctest.Wait()
	log.appends.Store(0)
	return batchedRaft{r, trans}, log
}

func TestPausedRaftStoresEntriesInOneAppend(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		r, log := startSoleLeader(t)
		start := time.Now()
		resume := r.pauseAppends()
		var last raft.ApplyFuture
		for range MaxAppendEntries {
			last = r.submit(raft.Log{})
			synctest.Wait() // raft would store the entry now
		}
		resume()
		must(t, last.Error())
		if got := log.appends.Load(); got != 1 || time.Since(start) != 0 {
			t.Errorf("raft made %d appends in %v, want 1 without a delay", got, time.Since(start))
		}
	})
}

func TestPauseEndsIfRaftsQueueIsFull(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		r, _ := startSoleLeader(t)
		resume := r.pauseAppends()
		var last raft.ApplyFuture
		for range 2 * MaxAppendEntries {
			last = r.submit(raft.Log{})
		}
		resume()
		must(t, last.Error())
	})
}
