package table

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/property"
)

// TestTableAgainstModel checks a table's grants against a naive model, which only compares pairs of
// locks in the tree and has no queues, intent counts or host locks. A fake state grants each host
// lock that the table requests, after a random delay.
func TestTableAgainstModel(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		m := &tableModel{t: t, tree: fakeTree{1: 0, 2: 1, 3: 1, 4: 2, 5: 2, 6: 4}}
		m.tab = New(Config{Tree: m.tree, CohortSize: -1, MaxLocks: 12, WriteCounts: new(WriteCounts)})
		m.tab.StartSession(7, 0)
		t.Repeat(map[string]func(*rapid.T){
			"open": m.openLock, "convert": m.convertLock, "release": m.releaseLock, "cancel": m.cancelRequest,
			"answer": m.answerCommands, "pin": m.togglePin, "pause": m.togglePause, "": m.checkLocks,
		})
		m.releaseAll()
	})
}

type tableModel struct {
	t       *rapid.T
	tree    fakeTree
	tab     *Table
	seq     uint64
	queued  []*statepb.Command
	locks   []*Lock // in the table
	waiting []*Lock // waiting requests, in order of arrival
	pinned  uint64
	tallies [5]ProcessIndex // by PID
}

var someModes = rapid.SampledFrom([]queue.Mode{queue.NL, queue.CR, queue.CW, queue.PR, queue.PW, queue.EX})

func (m *tableModel) pick(t *rapid.T, what string, ok func(*Lock) bool) *Lock {
	var some []*Lock
	for _, l := range m.locks {
		if ok(l) {
			some = append(some, l)
		}
	}
	if len(some) == 0 {
		t.Skip("no lock to " + what)
	}
	return rapid.SampledFrom(some).Draw(t, what)
}

// findOwn returns the other locks that have the same PID as l. It chooses at random between
// returning a plain list and using a ProcessIndex.
func (m *tableModel) findOwn(l *Lock, mode queue.Mode) OwnLocks {
	var tally *ProcessIndex
	if rapid.Bool().Draw(m.t, "with tally") {
		tally = &m.tallies[l.PID]
	}
	return findOwn(m.tab, l, mode, tally, func(o *Lock) bool { return o.PID == l.PID })
}

// findOwn returns the requesting process's other locks that could conflict with l's request, as
// lockd would find them. The isOwn callback reports whether a lock belongs to that process. If
// tally is not nil, the process's held locks are added to that index.
func findOwn(t *Table, l *Lock, mode queue.Mode, tally *ProcessIndex, isOwn func(*Lock) bool) OwnLocks {
	if !t.DependsOnOwners(l, mode) {
		return OwnLocks{}
	}
	for _, o := range slices.Collect(t.AllLocks()) {
		if tally != nil && isOwn(o) && o.IsHeld() && t.ProcessIndexOf(o) == nil {
			t.AddToProcessIndex(tally, o)
		}
	}
	rivals := t.PotentialConflicts(l, mode, t.AllLocks())
	if tally != nil {
		rivals = t.OmitIndexed(tally, l, mode, 0, rivals)
	}
	return OwnLocks{slices.DeleteFunc(rivals, func(o *Lock) bool { return !isOwn(o) }), tally}
}

func (m *tableModel) openLock(t *rapid.T) {
	l := &Lock{Ino: rapid.Uint64Range(1, 6).Draw(t, "ino"), PID: rapid.Uint32Range(1, 4).Draw(t, "owner")}
	mode := someModes.Draw(t, "mode")
	if m.tab.TryRequest(l, mode, 0) {
		m.locks = append(m.locks, l)
	} else {
		flags := rapid.SampledFrom([]queue.Flags{0, 0, 0, queue.NoQueue, queue.AltPR}).Draw(t, "flags")
		m.locks = append(m.locks, l)
		m.waiting = append(m.waiting, l)
		m.tab.Request(l, mode, flags, m.findOwn(l, mode))
	}
	m.processOutput()
}

func (m *tableModel) convertLock(t *rapid.T) {
	// Skip processes that have a waiting request. Such a process may convert a lock ahead of it,
	// and the waiting request is then not re-evaluated.
	waits := func(l *Lock) bool {
		return slices.ContainsFunc(m.locks, func(o *Lock) bool { return o.PID == l.PID && o.IsWaiting() })
	}
	l := m.pick(t, "convert", func(l *Lock) bool { return l.IsHeld() && !waits(l) })
	mode := someModes.Draw(t, "mode")
	if !m.tab.TryConvert(l, mode, 0) {
		m.waiting = append(m.waiting, l)
		m.tab.Convert(l, mode, 0, m.findOwn(l, mode))
	}
	m.processOutput()
}

func (m *tableModel) removeLock(l *Lock) {
	is := func(x *Lock) bool { return x == l }
	m.locks = slices.DeleteFunc(m.locks, is)
	m.waiting = slices.DeleteFunc(m.waiting, is)
}

func (m *tableModel) releaseLock(t *rapid.T) {
	l := m.pick(t, "release", func(l *Lock) bool { return true })
	m.removeLock(l)
	m.tab.Release(l)
	m.processOutput()
}

func (m *tableModel) cancelRequest(t *rapid.T) {
	l := m.pick(t, "cancel", (*Lock).IsWaiting)
	m.waiting = slices.DeleteFunc(m.waiting, func(x *Lock) bool { return x == l })
	if !m.tab.Cancel(l) {
		m.removeLock(l)
	}
	m.processOutput()
}

func (m *tableModel) togglePause(*rapid.T) {
	m.tab.SetPaused(!m.tab.isPaused)
	m.processOutput()
}

func (m *tableModel) togglePin(t *rapid.T) {
	if m.pinned != 0 {
		m.tab.Unpin(m.pinned)
		m.pinned = 0
	} else if ino := rapid.Uint64Range(2, 6).Draw(t, "pin"); m.tab.Pin(ino) {
		m.pinned = ino
	}
	m.processOutput()
}

// processOutput drains the table's output. It queues the proposed commands, and updates the model's
// list of waiting requests from the events.
func (m *tableModel) processOutput() {
	for m.tab.HasOutput() {
		out := m.tab.TakeOutput()
		for _, cmd := range out.Proposals {
			m.seq++
			cmd.Session, cmd.Seq = 7, m.seq
		}
		m.queued = append(m.queued, out.Proposals...)
		for _, e := range out.Events {
			m.handleEvent(e)
		}
	}
}

func (m *tableModel) handleEvent(e Event) {
	i := slices.Index(m.waiting, e.Lock)
	switch e.Kind {
	case Granted, Refused:
		if i < 0 {
			m.t.Fatalf("%+v for %s, which has no request", e, describe(e.Lock))
		}
		m.waiting = slices.Delete(m.waiting, i, i+1)
		if e.Kind == Refused && !e.Lock.IsHeld() {
			m.removeLock(e.Lock)
		}
	case Waiting:
		if i >= 0 && e.Lock.IsWaiting() {
			m.tab.SetOwnLocks(e.Lock, m.findOwn(e.Lock, e.Lock.Wanted))
		}
	}
}

// answerCommands applies a random prefix of the proposed commands.
func (m *tableModel) answerCommands(t *rapid.T) {
	if len(m.queued) == 0 {
		t.Skip("nothing is proposed")
	}
	n := rapid.IntRange(1, len(m.queued)).Draw(t, "n")
	for _, cmd := range m.queued[:n] {
		m.applyCommand(cmd)
	}
	m.queued = m.queued[n:]
	m.processOutput()
}

func (m *tableModel) applyCommand(cmd *statepb.Command) {
	switch op := cmd.Op.(type) {
	case *statepb.Command_Acquire:
		for _, s := range op.Acquire.Steps {
			m.tab.ApplyChange(state.Change{Kind: state.HostGranted, Session: 7, Ino: s.Ino, Mode: queue.Mode(s.Want), GrantSeq: cmd.Seq})
		}
	case *statepb.Command_Release:
		m.tab.ApplyChange(state.Change{Kind: state.HostLowered, Session: 7, Ino: op.Release.Ino, Mode: queue.Mode(op.Release.Keep)})
	}
	m.tab.ApplyChange(state.Change{Kind: state.CommandDone, Session: 7, Seq: cmd.Seq})
}

// modeAt returns what a lock in the given mode would need at a node. That is the mode itself at l's
// resource, the matching intent at an ancestor, and None elsewhere.
func (m *tableModel) modeAt(l *Lock, mode queue.Mode, node uint64) queue.Mode {
	if node == l.Ino {
		return mode
	}
	for up := m.tree[l.Ino]; up != 0; up = m.tree[up] {
		if up == node {
			return mode.Intent()
		}
	}
	return queue.None
}

// isExcluded reports whether the held lock b prevents the lock a from having the given mode.
func (m *tableModel) isExcluded(a *Lock, mode queue.Mode, b *Lock) bool {
	if a == b {
		return false
	}
	for node := range m.tree {
		if a.PID == b.PID && (node != a.Ino || node != b.Ino) {
			continue
		}
		if !queue.Compatible(m.modeAt(a, mode, node), m.modeAt(b, b.Mode, node)) {
			return true
		}
	}
	return false
}

// checkLocks checks that no two held locks conflict. If no command is pending, it also checks that
// every waiting request is blocked by a held lock, or queued behind a request that is.
func (m *tableModel) checkLocks(t *rapid.T) {
	if err := m.tab.Check(); err != nil {
		t.Fatal(err)
	}
	for i, a := range m.locks {
		for _, b := range m.locks[i+1:] {
			if a.IsHeld() && m.isExcluded(a, a.Mode, b) {
				t.Fatalf("inode %d in %v and inode %d in %v are both granted", a.Ino, a.Mode, b.Ino, b.Mode)
			}
		}
	}
	for _, l := range m.waiting {
		m.checkBlockers(l)
	}
	if len(m.queued) > 0 || m.pinned != 0 || m.tab.isPaused {
		return
	}
	for _, l := range m.waiting {
		if !m.mayWait(l) {
			t.Fatalf("%s waits for nothing", describe(l))
		}
	}
}

// checkBlockers checks that Table.Blockers agrees with two other methods. It must list the host
// lock exactly when WaitsForHostLock returns true. It must list another process's lock exactly when
// IsBlockedBy returns true for that lock.
func (m *tableModel) checkBlockers(l *Lock) {
	isListed := make(map[*Lock]bool)
	for b := range m.tab.Blockers(l, 1000) {
		isListed[b.Lock] = true
	}
	for _, o := range m.locks {
		if (o.PID != l.PID && m.tab.IsBlockedBy(l, o) != isListed[o]) || l.WaitsForHostLock() != isListed[nil] {
			m.t.Fatalf("%s lists %s: %v, and the host lock: %v", describe(l), describe(o), isListed[o], isListed[nil])
		}
	}
}

// mayWait reports whether l has a legitimate reason to wait. Either l is blocked itself, or it may
// be queued behind a blocked request at the same resource.
func (m *tableModel) mayWait(l *Lock) bool {
	return slices.ContainsFunc(m.locks, func(o *Lock) bool {
		return m.isBlockedBy(l, o) || (o != l && o.IsWaiting() && o.WaitsAt() == l.WaitsAt() &&
			slices.ContainsFunc(m.locks, func(p *Lock) bool { return m.isBlockedBy(o, p) }))
	})
}

// isBlockedBy reports whether o blocks the request l, either as a held lock or through its intents
// as a waiting request.
//
// The intents of a waiting request normally yield to a conversion. The exception is when o's
// process already has a lock or intent at the node where l is waiting.
func (m *tableModel) isBlockedBy(l, o *Lock) bool {
	return m.isExcluded(l, l.Wanted, o) || (o.IsWaiting() && (m.ownerHoldsAt(o, l.WaitsAt()) || (!l.IsConverting() && !m.ownerHoldsAt(l, l.WaitsAt()))) && m.isBlockedByIntentOf(l, o))
}

// isBlockedByIntentOf reports whether l is blocked by one of the intents that the waiting request o
// has acquired so far.
func (m *tableModel) isBlockedByIntentOf(l, o *Lock) bool {
	for node := m.tree[o.WaitsAt()]; node != 0; node = m.tree[node] {
		if !queue.Compatible(m.modeAt(o, o.Wanted, node), m.modeAt(l, l.Wanted, node)) {
			return true
		}
	}
	return false
}

// ownerHoldsAt reports whether l's owner holds a lock or an intent at a node. If so, l's request
// counts as a conversion there: it waits for other conversions, but not for the intents of waiting
// requests.
func (m *tableModel) ownerHoldsAt(l *Lock, node uint64) bool {
	return slices.ContainsFunc(m.locks, func(o *Lock) bool {
		return o.PID == l.PID && m.modeAt(o, o.Mode, node) >= queue.CR && (o == l || o.Ino != node || l.Ino != node)
	})
}

func describe(l *Lock) string {
	return fmt.Sprintf("inode %d, owner %d, %v to %v at %d", l.Ino, l.PID, l.Mode, l.Wanted, l.WaitsAt())
}

// releaseAll releases all locks, and checks that nothing is left.
func (m *tableModel) releaseAll() {
	m.tab.SetPaused(false)
	if m.pinned != 0 {
		m.tab.Unpin(m.pinned)
	}
	for range 200 {
		m.processOutput()
		for _, cmd := range m.queued {
			m.applyCommand(cmd)
		}
		m.queued = nil
		m.processOutput()
		for _, l := range slices.Clone(m.locks) {
			if l.IsHeld() {
				m.removeLock(l)
				m.tab.Release(l)
				m.processOutput()
			}
		}
		if len(m.locks) == 0 && !m.tab.HasOutput() {
			break
		}
	}
	m.processOutput()
	if m.tab.Len() > 0 || len(m.locks) > 0 {
		m.t.Fatalf("%d locks are left: %s", m.tab.Len(), describe(m.locks[0]))
	}
	if err := m.tab.Check(); err != nil {
		m.t.Fatal(err)
	}
}
