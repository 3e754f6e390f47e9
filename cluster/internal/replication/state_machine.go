package replication

import (
	"errors"
	"fmt"
	"io"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
)

// Host is told of every change of the state: *lockd.Host.
type Host interface {
	// Applied is called after each group of entries was applied to this host's state, in order, by
	// the goroutine that applies. index is the last entry of the group; changes are those of the
	// whole group, and valid only during the call. It must be quick and never block.
	HandleEntry(index uint64, changes []state.Change, view *state.View)
	// Restored is called instead when the whole state was replaced: at the start, and by a snapshot
	// from the leader.
	HandleSnapshot(view *state.View)
}

// StateMachine is raft's FSM. It applies committed entries to the state and tells the host.
type StateMachine struct {
	events StateEvents
	state  *state.State
	// set and read by the applying goroutine only; nothing is applied after it
	failure      error
	changes      []state.Change // of the entries that are being applied
	applied      atomic.Uint64
	view         atomic.Pointer[state.View]
	captureIndex atomic.Uint64 // see KeepViewAt; 0: no view is wanted

	// skipUntil is the last entry that the state had when this run began, or when raft offered an
	// older snapshot. raft delivers the entries up to that one again, and they are skipped. It is 0
	// once raft has caught up with the state. After the start only the applying goroutine uses it.
	skipUntil uint64
}

// StateEvents are called by the goroutine that applies entries. They must be quick and never block.
type StateEvents struct {
	Host           Host
	OnCommitted    func(index, term uint64) // before entries are applied, with the last one
	OnApplied      func(AppliedEntries)     // after that, before Host.Applied
	OnRestored     func(*state.View)        // before Host.Restored
	OnPublished    func(*state.View)        // after the host has got the view; may be nil
	OnViewCaptured func(*state.View)        // see KeepViewAt
	OnInstalled    func()                   // after Host.Restored, if the snapshot came from the leader
	// an entry raises the format level; before that entry is published
	OnLevelRaised func(level uint32) error
	Fail          func(error) // an entry or snapshot cannot be applied: the node must stop
}

// AppliedEntries describes entries that were applied together.
type AppliedEntries struct {
	MembersChanged bool           // raft's configuration may have changed
	Changes        []state.Change // valid only during the call
}

var _ raft.BatchingFSM = (*StateMachine)(nil)

// NewStateMachine returns a StateMachine without a state: Replace must be called next.
func NewStateMachine(e StateEvents) *StateMachine { return &StateMachine{events: e} }

// View returns the state as this host has applied it.
func (m *StateMachine) View() *state.View { return m.view.Load() }

// AppliedIndex returns the last entry that raft has had applied, whether it changed the state or
// not.
func (m *StateMachine) AppliedIndex() uint64 { return m.applied.Load() }

// CaptureViewAt asks for one call of StateEvents.Kept, with the state after the first command entry
// from an index on. It replaces an earlier request.
func (m *StateMachine) CaptureViewAt(index uint64) { m.captureIndex.Store(index) }

// Apply applies one entry, as ApplyBatch.
func (m *StateMachine) Apply(l *raft.Log) any { return m.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch applies entries and publishes one view. Each answer is nil or an error.
func (m *StateMachine) ApplyBatch(logs []*raft.Log) []any {
	answers := make([]any, len(logs))
	last := logs[len(logs)-1]
	m.events.OnCommitted(last.Index, last.Term)
	if last.Index <= m.skipUntil {
		m.events.OnApplied(AppliedEntries{MembersChanged: true})
		return answers
	}
	defer m.clearChanges()
	membersChanged := false
	for i, l := range logs {
		membersChanged = membersChanged || l.Type == raft.LogConfiguration
		if m.failure == nil && l.Type == raft.LogCommand && l.Index > m.skipUntil {
			if err := m.applyEntry(l); err != nil {
				m.fail(err)
			}
		}
		if m.failure != nil {
			answers[i] = m.failure
		}
	}
	if m.failure == nil {
		m.skipUntil = 0
		view, changes := m.state.View(), m.changes
		m.view.Store(view)
		m.applied.Store(last.Index)
		m.events.OnApplied(AppliedEntries{membersChanged, changes})
		m.events.Host.HandleEntry(last.Index, changes, view)
		m.notePublished(view)
	}
	return answers
}

// maxReusedChanges is the greatest capacity of the list of changes that is kept for the next entries.
const maxReusedChanges = 1024

// clearChanges empties the list of changes.
func (m *StateMachine) clearChanges() {
	clear(m.changes)
	m.changes = m.changes[:0]
	if cap(m.changes) > maxReusedChanges {
		m.changes = nil
	}
}

func (m *StateMachine) notePublished(view *state.View) {
	if m.events.OnPublished != nil {
		m.events.OnPublished(view)
	}
}

// applyEntry applies an entry and adds its changes to those of the batch.
func (m *StateMachine) applyEntry(l *raft.Log) (err error) {
	level := m.state.Level()
	m.changes, err = m.state.AppendApplied(m.changes, l.Index, l.Data)
	if err != nil {
		return fmt.Errorf("%w (this host stops here, so as not to diverge from the others)", err)
	}
	if at := m.captureIndex.Load(); at != 0 && l.Index >= at && m.captureIndex.CompareAndSwap(at, 0) {
		m.events.OnViewCaptured(m.state.View())
	}
	if raised := m.state.Level(); raised > level {
		return m.events.OnLevelRaised(raised)
	}
	return nil
}

func (m *StateMachine) fail(err error) {
	m.failure = err
	m.events.Fail(err)
}

// Snapshot returns the present state in constant time. It is written later.
func (m *StateMachine) Snapshot() (raft.FSMSnapshot, error) {
	if m.failure != nil {
		return nil, m.failure
	}
	if m.skipUntil != 0 {
		return nil, errReplaying
	}
	return storage.StateSnapshot{View: m.state.View()}, nil
}

// Restore replaces the state by that of a snapshot. If the snapshot cannot be read, the node must
// stop: the leader has no other one, and would send it again and again.
func (m *StateMachine) Restore(r io.ReadCloser) error {
	s, err := state.ReadSnapshot(r)
	if err == nil && !s.View().CanDescendFrom(m.View()) {
		err = fmt.Errorf("%w in the snapshot of entry %d", raftadapter.ErrContradiction, s.View().Index())
	}
	if err != nil {
		m.fail(err)
		return err
	}
	if now := m.View().Index(); s.View().Index() < now {
		m.skipUntil = now
	} else {
		m.Replace(s)
	}
	m.events.OnInstalled()
	return nil
}

// errReplaying refuses a snapshot, which would be newer than raft says.
var errReplaying = errors.New("entries that the state has already are still being read")

// ImportState begins with the state of the run before, which the host has already.
func (m *StateMachine) ImportState(s *state.State) {
	m.state = s
	view := s.View()
	m.skipUntil = view.Index()
	m.view.Store(view)
	m.applied.Store(view.Index())
	m.events.OnRestored(view)
	m.notePublished(view)
}

// Replace replaces the whole state and tells the host.
func (m *StateMachine) Replace(s *state.State) {
	m.state = s
	view := s.View()
	m.view.Store(view)
	m.applied.Store(view.Index())
	m.events.OnRestored(view)
	m.events.Host.HandleSnapshot(view)
	m.notePublished(view)
}
