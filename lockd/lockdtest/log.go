// Package lockdtest provides an in-memory replicated log for tests of lockd.Host and its users. A
// [Log] applies encoded entries to a real state.State, in order and on its own goroutine, and
// passes the changes to every host.
//
//	host a ─ Member ─┐                     ┌─ feed ─► host a.HandleEntry
//	                 ├─► entries ─► Apply ─┤
//	host b ─ Member ─┘                     └─ feed ─► host b.HandleEntry
//
// Each host has a [Member], through which a test can partition the host from the log in either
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
	members  []*Member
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

// SetSpaceError makes CheckSpace return err on all members.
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

// applyNext applies the next entry and passes its changes to the members. It returns false if no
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
	members, isLast := l.members, len(l.entries) == 0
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

	for _, m := range members {
		m.feed(a)
	}
	return true
}

// appliedEntry is the outcome of applying one entry, queued for delivery to a host.
type appliedEntry struct {
	index   uint64
	changes []state.Change
	view    *state.View
}

// Member is one host's connection to the log. It implements lockd.Log.
type Member struct {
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

var _ lockd.Log = (*Member)(nil)

// Outcome says what happens to a proposal.
type Outcome uint8

const (
	Store        Outcome = iota // the log stores the entry, and the host knows it
	Drop                        // the log does not store the entry, and the host gets an error
	StoreAndFail                // the log stores the entry, but the host gets an error
)

// Member creates a connection for a new host. Attach must be called before the host is started.
func (l *Log) Member() *Member {
	m := &Member{log: l, wake: make(chan struct{}, 1)}
	l.work.Add(1)
	go m.run()
	return m
}

// Attach connects h to the log, and initializes it with the current state.
func (m *Member) Attach(h *lockd.Host) {
	m.log.mu.Lock()
	defer m.log.mu.Unlock()
	m.mu.Lock()
	m.host = h
	m.mu.Unlock()
	if v := m.log.state.View(); v.Index() > 0 {
		h.HandleSnapshot(v)
	}
	m.log.members = append(m.log.members, m)
}

// Replace connects the new host h in place of the current one, as in a reload. The new host
// receives all undelivered and future entries.
func (m *Member) Replace(h *lockd.Host) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.host = h
}

// Detach disconnects the host in both directions.
func (m *Member) Detach() {
	m.SetDeliveryPaused(true)
	m.SetPartitioned(true)
}

// SetPartitioned cuts or restores the connection from the host to the log. While it is cut,
// proposals fail and renewals are lost, but applied entries are still delivered.
func (m *Member) SetPartitioned(cut bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.partitioned = cut
}

// SetDeliveryPaused pauses or resumes the delivery of applied entries to the host.
func (m *Member) SetDeliveryPaused(deaf bool) {
	m.mu.Lock()
	m.isDeliveryPaused = deaf
	m.mu.Unlock()
	wake(m.wake)
}

// Restore discards the undelivered entries, gives the host a snapshot of the latest state instead,
// and resumes delivery.
func (m *Member) Restore() {
	m.feedMu.Lock()
	defer m.feedMu.Unlock()
	m.log.mu.Lock()
	m.mu.Lock()
	m.outbox = nil
	m.isDeliveryPaused = false
	v, h := m.log.state.View(), m.host
	m.mu.Unlock()
	m.log.mu.Unlock()
	h.HandleSnapshot(v)
}

// SetDelay delays the delivery of each applied entry to the host by d.
func (m *Member) SetDelay(d time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.delay = d
}

// SetOutcomeFunc sets the function that decides the outcome of each proposal. If it is nil, all
// proposals are stored.
func (m *Member) SetOutcomeFunc(f func(entry []byte) Outcome) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.outcomeFunc = f
}

// Proposals returns how many entries the host has proposed.
func (m *Member) Proposals() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.proposals
}

// Renewals returns how many renewals the host has requested.
func (m *Member) Renewals() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.renewals
}

// Propose implements lockd.Log.
func (m *Member) Propose(data []byte, done func(error)) {
	m.mu.Lock()
	fate := Store
	if m.outcomeFunc != nil {
		fate = m.outcomeFunc(data)
	}
	if m.partitioned {
		fate = Drop
	}
	m.proposals++
	m.mu.Unlock()

	switch fate {
	case Drop:
		m.callAsync(func() { done(ErrNoLeader) })
	case StoreAndFail:
		m.log.append(entry{data, func() { done(ErrNoLeader) }})
	default:
		m.log.append(entry{data, func() { done(nil) }})
	}
}

// callAsync calls f on a new goroutine, which Log.Close waits for.
func (m *Member) callAsync(f func()) {
	m.log.work.Add(1)
	go func() {
		defer m.log.work.Done()
		f()
	}()
}

// Renew implements lockd.Log.
func (m *Member) Renew(session uint64, stamp int64) {
	m.mu.Lock()
	cut := m.partitioned
	m.renewals++
	m.mu.Unlock()
	if !cut {
		m.log.Command(&statepb.Command{TimeUnixNs: time.Now().UnixNano(), Op: &statepb.Command_Renew{Renew: &statepb.Renew{
			Renewals: []*statepb.Renewal{{Session: session, Stamp: stamp}}, Now: time.Now().UnixNano(),
		}}})
	}
}

// ConfirmLock implements lockd.Log.
func (m *Member) ConfirmLock(ctx context.Context, host string, l lockd.LockRef) (bool, error) {
	h, err := m.reachableHost(host)
	if err != nil {
		return false, err
	}
	return h.HoldsLock(ctx, l)
}

// ListHolders implements lockd.Log.
func (m *Member) ListHolders(ctx context.Context, host string, ino uint64) ([]lockd.LockSummary, error) {
	h, err := m.reachableHost(host)
	if err != nil {
		return nil, err
	}
	return h.LocalHolders(ctx, ino)
}

// FindWriter implements lockd.Log.
func (m *Member) FindWriter(ctx context.Context, host string, q lockd.WriterQuery) (*lockd.LockSummary, error) {
	h, err := m.reachableHost(host)
	if err != nil {
		return nil, err
	}
	return h.LocalWriter(ctx, q)
}

// FindWriters implements lockd.Log.
func (m *Member) FindWriters(ctx context.Context, host string, q lockd.WritersQuery) ([]lockd.Writer, error) {
	h, err := m.reachableHost(host)
	if err != nil {
		return nil, err
	}
	return h.LocalWriters(ctx, q)
}

// RevokeLock implements lockd.Log.
func (m *Member) RevokeLock(_ context.Context, host string, r lockd.Revocation) (bool, error) {
	h, err := m.reachableHost(host)
	if err != nil {
		return false, err
	}
	return h.RevokeLocal(r), nil
}

// FindVictims implements lockd.Log.
func (m *Member) FindVictims(_ context.Context, host string, ino uint64) (lockd.Victims, error) {
	h, err := m.reachableHost(host)
	if err != nil {
		return lockd.Victims{}, err
	}
	return h.LocalVictims(ino), nil
}

// History implements lockd.Log.
func (m *Member) History(_ context.Context, host string, q history.Query) (history.Result, error) {
	h, err := m.reachableHost(host)
	if err != nil {
		return history.Result{}, err
	}
	return h.ReadHistory(q)
}

// reachableHost returns the host with the given name. It fails if either that host or this one is
// partitioned.
func (m *Member) reachableHost(host string) (*lockd.Host, error) {
	m.log.mu.Lock()
	members := m.log.members
	m.log.mu.Unlock()
	if m.isPartitioned() {
		return nil, ErrNoLeader
	}
	for _, other := range members {
		if h := other.attachedHost(); h != nil && h.Name() == host && !other.isPartitioned() {
			return h, nil
		}
	}
	return nil, ErrNoLeader
}

func (m *Member) isPartitioned() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.partitioned
}

func (m *Member) attachedHost() *lockd.Host {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.host
}

// ReadIndex implements lockd.Log.
func (m *Member) ReadIndex(done func(index uint64, err error)) {
	if m.isPartitioned() {
		done(0, errors.New("the host is partitioned"))
		return
	}
	m.log.mu.Lock()
	index := m.log.state.View().Index()
	m.log.mu.Unlock()
	done(index, nil)
}

// CheckSpace implements lockd.Log.
func (m *Member) CheckSpace() error {
	m.log.mu.Lock()
	defer m.log.mu.Unlock()
	return m.log.spaceErr
}

// BatchPendingEntries merges the entries that wait for delivery, so that the host gets one view
// for all of them. Real hosts do that with a backlog, each at different points in the log.
func (m *Member) BatchPendingEntries() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.outbox) == 0 {
		return
	}
	var batch appliedEntry
	for _, a := range m.outbox {
		batch = appliedEntry{index: a.index, changes: append(batch.changes, a.changes...), view: a.view}
	}
	m.outbox = []appliedEntry{batch}
}

func (m *Member) feed(a appliedEntry) {
	m.mu.Lock()
	m.outbox = append(m.outbox, a)
	m.mu.Unlock()
	wake(m.wake)
}

// run is the goroutine that passes applied entries to the host.
func (m *Member) run() {
	defer m.log.work.Done()
	for {
		select {
		case <-m.log.stopped:
			return
		case <-m.wake:
		}
		for m.deliverNext() {
		}
	}
}

func (m *Member) deliverNext() bool {
	m.mu.Lock()
	delay, hasEntry := m.delay, !m.isDeliveryPaused && len(m.outbox) > 0
	m.mu.Unlock()
	if !hasEntry {
		return false // do not fall through: an entry that arrives now would skip its delay
	}

	if delay > 0 {
		select {
		case <-time.After(delay):
		case <-m.log.stopped:
			return false
		}
	}

	m.feedMu.Lock()
	defer m.feedMu.Unlock()
	m.mu.Lock()
	if m.isDeliveryPaused || len(m.outbox) == 0 {
		m.mu.Unlock()
		return false
	}
	a, h := m.outbox[0], m.host
	m.outbox = m.outbox[1:]
	m.mu.Unlock()
	h.HandleEntry(a.index, a.changes, a.view)
	return true
}

// Start starts a new log with a single host, and returns a function that closes both. cfg.Name
// defaults to "host1", and cfg.Log is overwritten.
func Start(cfg lockd.Config) (h *lockd.Host, m *Member, stop func(), err error) {
	l := New()
	h, m, err = l.Start(cfg)
	if err != nil {
		l.Close()
		return nil, nil, nil, err
	}
	return h, m, func() {
		h.Close()
		l.Close()
	}, nil
}

// Start adds a host to the log and starts it. cfg.Name defaults to "host1", and cfg.Log is
// overwritten.
func (l *Log) Start(cfg lockd.Config) (*lockd.Host, *Member, error) {
	m := l.Member()
	if cfg.Name == "" {
		cfg.Name = "host1"
	}
	cfg.Log = m
	h := lockd.New(cfg)
	m.Attach(h)
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	return h, m, h.Start(ctx)
}
