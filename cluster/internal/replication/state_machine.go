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
	Applied(index uint64, changes []state.Change, view *state.View)
	// Restored is called instead when the whole state was replaced: at the start, and by a snapshot
	// from the leader.
	Restored(view *state.View)
}

// StateMachine is raft's FSM. It applies committed entries to the state and tells the host.
type StateMachine struct {
	events StateEvents
	state  *state.State
	// set and read by the applying goroutine only; nothing is applied after it
	failure error
	changes []state.Change // of the entries that are being applied
	applied atomic.Uint64
	view    atomic.Pointer[state.View]
	keepsAt atomic.Uint64 // see KeepViewAt; 0: no view is wanted

	// skipUntil is the last entry that the state had when this run began, or when raft offered an
	// older snapshot. raft delivers the entries up to that one again, and they are skipped. It is 0
	// once raft has caught up with the state. After the start only the applying goroutine uses it.
	skipUntil uint64
}

// StateEvents are called by the goroutine that applies entries. They must be quick and never block.
type StateEvents struct {
	Host      Host
	Committed func(index, term uint64) // before entries are applied, with the last one
	Applied   func(AppliedEntries)     // after that, before Host.Applied
	Restored  func(*state.View)        // before Host.Restored
	Published func(*state.View)        // after the host has got the view; may be nil
	Kept      func(*state.View)        // see KeepViewAt
	Installed func()                   // after Host.Restored, if the snapshot came from the leader
	// an entry raises the format level; before that entry is published
	Raised func(level uint32) error
	Fail   func(error) // an entry or snapshot cannot be applied: the node must stop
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

// KeepViewAt asks for one call of StateEvents.Kept, with the state after the first command entry
// from an index on. It replaces an earlier request.
func (m *StateMachine) KeepViewAt(index uint64) { m.keepsAt.Store(index) }

// Apply applies one entry, as ApplyBatch.
func (m *StateMachine) Apply(l *raft.Log) any { return m.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch applies entries and publishes one view. Each answer is nil or an error.
func (m *StateMachine) ApplyBatch(logs []*raft.Log) []any {
	answers := make([]any, len(logs))
	last := logs[len(logs)-1]
	m.events.Committed(last.Index, last.Term)
	if last.Index <= m.skipUntil {
		m.events.Applied(AppliedEntries{MembersChanged: true})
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
		m.events.Applied(AppliedEntries{membersChanged, changes})
		m.events.Host.Applied(last.Index, changes, view)
		m.notePublished(view)
	}
	return answers
}

// keptChanges is the greatest capacity of the list of changes that is kept for the next entries.
const keptChanges = 1024

// clearChanges empties the list of changes.
func (m *StateMachine) clearChanges() {
	clear(m.changes)
	m.changes = m.changes[:0]
	if cap(m.changes) > keptChanges {
		m.changes = nil
	}
}

func (m *StateMachine) notePublished(view *state.View) {
	if m.events.Published != nil {
		m.events.Published(view)
	}
}

// applyEntry applies an entry and adds its changes to those of the batch.
func (m *StateMachine) applyEntry(l *raft.Log) (err error) {
	level := m.state.Level()
	m.changes, err = m.state.AppendApplied(m.changes, l.Index, l.Data)
	if err != nil {
		return fmt.Errorf("%w (this host stops here, so as not to diverge from the others)", err)
	}
	if at := m.keepsAt.Load(); at != 0 && l.Index >= at && m.keepsAt.CompareAndSwap(at, 0) {
		m.events.Kept(m.state.View())
	}
	if raised := m.state.Level(); raised > level {
		return m.events.Raised(raised)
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
		return nil, errRepeating
	}
	return storage.StateSnapshot{View: m.state.View()}, nil
}

// Restore replaces the state by that of a snapshot. If the snapshot cannot be read, the node must
// stop: the leader has no other one, and would send it again and again.
func (m *StateMachine) Restore(r io.ReadCloser) error {
	s, err := state.ReadSnapshot(r)
	if err == nil && !s.View().CanFollow(m.View()) {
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
	m.events.Installed()
	return nil
}

// errRepeating refuses a snapshot, which would be newer than raft says.
var errRepeating = errors.New("entries that the state has already are still being read")

// Continue begins with the state of the run before, which the host has already.
func (m *StateMachine) Continue(s *state.State) {
	m.state = s
	view := s.View()
	m.skipUntil = view.Index()
	m.view.Store(view)
	m.applied.Store(view.Index())
	m.events.Restored(view)
	m.notePublished(view)
}

// Replace replaces the whole state and tells the host.
func (m *StateMachine) Replace(s *state.State) {
	m.state = s
	view := s.View()
	m.view.Store(view)
	m.applied.Store(view.Index())
	m.events.Restored(view)
	m.events.Host.Restored(view)
	m.notePublished(view)
}
