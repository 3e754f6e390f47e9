// Package lockdtest provides an in-memory replicated log for tests of lockd.Host and its users. A
// [Log] applies encoded entries to a real state.State, in order and on its own goroutine, and
// passes the changes to every host.
//
//	host a ── Link ──┐                     ┌─ feed ─► host a.HandleEntry
//	                 ├─► entries ─► Apply ─┤
//	host b ── Link ──┘                     └─ feed ─► host b.HandleEntry
//
// Each host has a [Link], through which a test can partition the host from the log in either
// direction, delay its entries, and make its proposals fail.
//
// The Go API of this package has no compatibility promise.
package lockdtest

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/history"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/lockd/state/statetest"
)

// ErrNoLeader is returned for a proposal or query that fails because of a simulated partition or
// fault.
var ErrNoLeader = errors.New("no leader")

// Log is an in-memory replicated log that any number of hosts can share.
type Log struct {
	mu       sync.Mutex
	entries  []entry
	links    []*Link
	state    *state.State
	index    uint64
	err      error
	spaceErr error

	wake    chan struct{}
	stopped chan struct{}
	work    sync.WaitGroup
	once    sync.Once
}

// entry is a log entry that has not been applied yet.
type entry struct {
	data []byte
	done func()
}

// New returns the log of a new cluster, which has the newest format level. It runs until Close.
func New() *Log { return NewFrom(statetest.New()) }

// NewFrom is like New, but continues from the given state.
func NewFrom(s *state.State) *Log {
	l := &Log{state: s, index: s.View().Index(), wake: make(chan struct{}, 1), stopped: make(chan struct{})}
	l.work.Add(1)
	go l.run()
	return l
}

// Close stops the log. All hosts must be closed first.
func (l *Log) Close() {
	l.once.Do(func() { close(l.stopped) })
	l.work.Wait()
}

// View returns the newest state. Hosts may not have seen it yet.
func (l *Log) View() *state.View {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.state.View()
}

// SetSpaceError makes CheckSpace return err on all links.
func (l *Log) SetSpaceError(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.spaceErr = err
}

// Command appends an entry with commands that belong to no session, as a leader does.
func (l *Log) Command(cmds ...*statepb.Command) {
	l.append(entry{data: state.EncodeEntry(cmds), done: func() {}})
}

// EndSession expires a session immediately, regardless of its renewals.
func (l *Log) EndSession(id uint64) {
	l.Command(&statepb.Command{Op: &statepb.Command_EndSession{EndSession: &statepb.EndSession{
		Session: id, Reason: statepb.EndReason_EXPIRED, RenewedIndex: 1 << 62,
	}}})
}

func (l *Log) append(e entry) {
	l.mu.Lock()
	l.entries = append(l.entries, e)
	l.mu.Unlock()
	wake(l.wake)
}

func wake(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}

// run is the goroutine that applies the entries.
func (l *Log) run() {
	defer l.work.Done()
	for {
		select {
		case <-l.stopped:
			return
		case <-l.wake:
		}
		for l.applyNext() {
		}
	}
}

// applyNext applies the next entry and passes its changes to the links. It returns false if no
// entry is waiting.
func (l *Log) applyNext() bool {
	l.mu.Lock()
	if len(l.entries) == 0 || l.err != nil {
		l.mu.Unlock()
		return false
	}

	e := l.entries[0]
	l.entries = l.entries[1:]
	l.index++
	changes, err := l.state.Apply(l.index, e.data)
	if err != nil {
		l.err = err
		l.mu.Unlock()
		panic(err)
	}
	a := appliedEntry{index: l.index, changes: changes, view: l.state.View()}
	links, isLast := l.links, len(l.entries) == 0
	l.mu.Unlock()

	e.done()
	// Continue deferred work, as a leader does.
	if isLast && (a.view.HasDeferredWork() || a.view.HasDeferredSearch()) {
		now := time.Now().UnixNano()
		next := &statepb.Command{TimeUnixNs: now, Op: &statepb.Command_Barrier{Barrier: &statepb.Barrier{}}}
		if a.view.HasDeferredDelays() {
			next.Op = &statepb.Command_Renew{Renew: &statepb.Renew{Now: now}}
		}
		l.Command(next)
	}

	for _, link := range links {
		link.feed(a)
	}
	return true
}

// appliedEntry is the outcome of applying one entry, queued for delivery to a host.
type appliedEntry struct {
	index   uint64
	changes []state.Change
	view    *state.View
}

// A Link is one host's connection to the log. It implements lockd.Log.
type Link struct {
	log *Log

	// feedMu is held during calls to Host.HandleEntry and Host.HandleSnapshot. It must be acquired
	// before log.mu and mu.
	feedMu           sync.Mutex
	mu               sync.Mutex
	host             *lockd.Host
	outbox           []appliedEntry
	partitioned      bool          // nothing reaches the log
	isDeliveryPaused bool          // nothing reaches the host
	delay            time.Duration // before each applied entry is delivered
	outcomeFunc      func(entry []byte) Outcome
	proposals        int
	renewals         int
	wake             chan struct{}
}

var _ lockd.Log = (*Link)(nil)

// Outcome says what happens to a proposal.
type Outcome uint8

const (
	Store        Outcome = iota // the log stores the entry, and the host knows it
	Drop                        // the log does not store the entry, and the host gets an error
	StoreAndFail                // the log stores the entry, but the host gets an error
)

// NewLink creates a connection for a new host. Attach must be called before the host is started.
func (l *Log) NewLink() *Link {
	link := &Link{log: l, wake: make(chan struct{}, 1)}
	l.work.Add(1)
	go link.run()
	return link
}

// Attach connects h to the log, and initializes it with the current state.
func (link *Link) Attach(h *lockd.Host) {
	link.log.mu.Lock()
	defer link.log.mu.Unlock()
	link.mu.Lock()
	link.host = h
	link.mu.Unlock()
	if v := link.log.state.View(); v.Index() > 0 {
		h.HandleSnapshot(v)
	}
	link.log.links = append(link.log.links, link)
}

// Replace connects the new host h in place of the current one, as in a reload. The new host
// receives all undelivered and future entries.
func (link *Link) Replace(h *lockd.Host) {
	link.mu.Lock()
	defer link.mu.Unlock()
	link.host = h
}

// Detach disconnects the host in both directions.
func (link *Link) Detach() {
	link.SetDeliveryPaused(true)
	link.SetPartitioned(true)
}

// SetPartitioned cuts or restores the connection from the host to the log. While it is cut,
// proposals fail and renewals are lost, but applied entries are still delivered.
func (link *Link) SetPartitioned(cut bool) {
	link.mu.Lock()
	defer link.mu.Unlock()
	link.partitioned = cut
}

// SetDeliveryPaused pauses or resumes the delivery of applied entries to the host.
func (link *Link) SetDeliveryPaused(deaf bool) {
	link.mu.Lock()
	link.isDeliveryPaused = deaf
	link.mu.Unlock()
	wake(link.wake)
}

// Restore discards the undelivered entries, gives the host a snapshot of the latest state instead,
// and resumes delivery.
func (link *Link) Restore() {
	link.feedMu.Lock()
	defer link.feedMu.Unlock()
	link.log.mu.Lock()
	link.mu.Lock()
	link.outbox = nil
	link.isDeliveryPaused = false
	v, h := link.log.state.View(), link.host
	link.mu.Unlock()
	link.log.mu.Unlock()
	h.HandleSnapshot(v)
}

// SetDelay delays the delivery of each applied entry to the host by d.
func (link *Link) SetDelay(d time.Duration) {
	link.mu.Lock()
	defer link.mu.Unlock()
	link.delay = d
}

// SetOutcomeFunc sets the function that decides the outcome of each proposal. If it is nil, all
// proposals are stored.
func (link *Link) SetOutcomeFunc(f func(entry []byte) Outcome) {
	link.mu.Lock()
	defer link.mu.Unlock()
	link.outcomeFunc = f
}

// Proposals returns how many entries the host has proposed.
func (link *Link) Proposals() int {
	link.mu.Lock()
	defer link.mu.Unlock()
	return link.proposals
}

// Renewals returns how many renewals the host has requested.
func (link *Link) Renewals() int {
	link.mu.Lock()
	defer link.mu.Unlock()
	return link.renewals
}

// Propose implements lockd.Log.
func (link *Link) Propose(data []byte, done func(error)) {
	link.mu.Lock()
	fate := Store
	if link.outcomeFunc != nil {
		fate = link.outcomeFunc(data)
	}
	if link.partitioned {
		fate = Drop
	}
	link.proposals++
	link.mu.Unlock()

	switch fate {
	case Drop:
		link.callAsync(func() { done(ErrNoLeader) })
	case StoreAndFail:
		link.log.append(entry{data, func() { done(ErrNoLeader) }})
	default:
		link.log.append(entry{data, func() { done(nil) }})
	}
}

// callAsync calls f on a new goroutine, which Log.Close waits for.
func (link *Link) callAsync(f func()) {
	link.log.work.Add(1)
	go func() {
		defer link.log.work.Done()
		f()
	}()
}

// Renew implements lockd.Log.
func (link *Link) Renew(session uint64, stamp int64) {
	link.mu.Lock()
	cut := link.partitioned
	link.renewals++
	link.mu.Unlock()
	if !cut {
		link.log.Command(&statepb.Command{TimeUnixNs: time.Now().UnixNano(), Op: &statepb.Command_Renew{Renew: &statepb.Renew{
			Renewals: []*statepb.Renewal{{Session: session, Stamp: stamp}}, Now: time.Now().UnixNano(),
		}}})
	}
}

// ConfirmLock implements lockd.Log.
func (link *Link) ConfirmLock(ctx context.Context, host string, l lockd.LockRef) (bool, error) {
	h, err := link.reachableHost(host)
	if err != nil {
		return false, err
	}
	return h.HoldsLock(ctx, l)
}

// ListHolders implements lockd.Log.
func (link *Link) ListHolders(ctx context.Context, host string, ino uint64) ([]lockd.LockSummary, error) {
	h, err := link.reachableHost(host)
	if err != nil {
		return nil, err
	}
	return h.LocalHolders(ctx, ino)
}

// FindWriter implements lockd.Log.
func (link *Link) FindWriter(ctx context.Context, host string, q lockd.WriterQuery) (*lockd.LockSummary, error) {
	h, err := link.reachableHost(host)
	if err != nil {
		return nil, err
	}
	return h.LocalWriter(ctx, q)
}

// FindWriters implements lockd.Log.
func (link *Link) FindWriters(ctx context.Context, host string, q lockd.WritersQuery) ([]lockd.Writer, error) {
	h, err := link.reachableHost(host)
	if err != nil {
		return nil, err
	}
	return h.LocalWriters(ctx, q)
}

// RevokeLock implements lockd.Log.
func (link *Link) RevokeLock(_ context.Context, host string, r lockd.Revocation) (bool, error) {
	h, err := link.reachableHost(host)
	if err != nil {
		return false, err
	}
	return h.RevokeLocal(r), nil
}

// FindVictims implements lockd.Log.
func (link *Link) FindVictims(_ context.Context, host string, ino uint64) (lockd.Victims, error) {
	h, err := link.reachableHost(host)
	if err != nil {
		return lockd.Victims{}, err
	}
	return h.LocalVictims(ino), nil
}

// History implements lockd.Log.
func (link *Link) History(_ context.Context, host string, q history.Query) (history.Result, error) {
	h, err := link.reachableHost(host)
	if err != nil {
		return history.Result{}, err
	}
	return h.ReadHistory(q)
}

// reachableHost returns the host with the given name. It fails if either that host or this one is
// partitioned.
func (link *Link) reachableHost(host string) (*lockd.Host, error) {
	link.log.mu.Lock()
	links := link.log.links
	link.log.mu.Unlock()
	if link.isPartitioned() {
		return nil, ErrNoLeader
	}
	for _, other := range links {
		if h := other.attachedHost(); h != nil && h.Name() == host && !other.isPartitioned() {
			return h, nil
		}
	}
	return nil, ErrNoLeader
}

func (link *Link) isPartitioned() bool {
	link.mu.Lock()
	defer link.mu.Unlock()
	return link.partitioned
}

func (link *Link) attachedHost() *lockd.Host {
	link.mu.Lock()
	defer link.mu.Unlock()
	return link.host
}

// ReadIndex implements lockd.Log.
func (link *Link) ReadIndex(done func(index uint64, err error)) {
	if link.isPartitioned() {
		done(0, errors.New("the host is partitioned"))
		return
	}
	link.log.mu.Lock()
	index := link.log.state.View().Index()
	link.log.mu.Unlock()
	done(index, nil)
}

// CheckSpace implements lockd.Log.
func (link *Link) CheckSpace() error {
	link.log.mu.Lock()
	defer link.log.mu.Unlock()
	return link.log.spaceErr
}

// BatchPendingEntries merges the entries that wait for delivery, so that the host gets one view
// for all of them. Real hosts do that with a backlog, each at different points in the log.
func (link *Link) BatchPendingEntries() {
	link.mu.Lock()
	defer link.mu.Unlock()
	if len(link.outbox) == 0 {
		return
	}
	var batch appliedEntry
	for _, a := range link.outbox {
		batch = appliedEntry{index: a.index, changes: append(batch.changes, a.changes...), view: a.view}
	}
	link.outbox = []appliedEntry{batch}
}

func (link *Link) feed(a appliedEntry) {
	link.mu.Lock()
	link.outbox = append(link.outbox, a)
	link.mu.Unlock()
	wake(link.wake)
}

// run is the goroutine that passes applied entries to the host.
func (link *Link) run() {
	defer link.log.work.Done()
	for {
		select {
		case <-link.log.stopped:
			return
		case <-link.wake:
		}
		for link.deliverNext() {
		}
	}
}

func (link *Link) deliverNext() bool {
	link.mu.Lock()
	delay, hasEntry := link.delay, !link.isDeliveryPaused && len(link.outbox) > 0
	link.mu.Unlock()
	if !hasEntry {
		return false // do not fall through: an entry that arrives now would skip its delay
	}

	if delay > 0 {
		select {
		case <-time.After(delay):
		case <-link.log.stopped:
			return false
		}
	}

	link.feedMu.Lock()
	defer link.feedMu.Unlock()
	link.mu.Lock()
	if link.isDeliveryPaused || len(link.outbox) == 0 {
		link.mu.Unlock()
		return false
	}
	a, h := link.outbox[0], link.host
	link.outbox = link.outbox[1:]
	link.mu.Unlock()
	h.HandleEntry(a.index, a.changes, a.view)
	return true
}

// Start starts a new log with a single host, and returns a function that closes both. cfg.Name
// defaults to "host1", and cfg.Log is overwritten.
func Start(cfg lockd.Config) (h *lockd.Host, link *Link, stop func(), err error) {
	l := New()
	h, link, err = l.Start(cfg)
	if err != nil {
		l.Close()
		return nil, nil, nil, err
	}
	return h, link, func() {
		h.Close()
		l.Close()
	}, nil
}

// Start adds a host to the log and starts it. cfg.Name defaults to "host1", and cfg.Log is
// overwritten.
func (l *Log) Start(cfg lockd.Config) (*lockd.Host, *Link, error) {
	link := l.NewLink()
	if cfg.Name == "" {
		cfg.Name = "host1"
	}
	cfg.Log = link
	h := lockd.New(cfg)
	link.Attach(h)
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	return h, link, h.Start(ctx)
}
