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

// Host is notified of every state change. It is implemented by *lockd.Host.
type Host interface {
	// HandleEntry is called after each batch of entries is applied. It receives the index of the
	// batch's last entry, and the changes made by the whole batch. The slice is valid only during
	// the call. The calls come in log order, from the goroutine that applies entries, so
	// HandleEntry must return quickly and never block.
	HandleEntry(index uint64, changes []state.Change, view *state.View)
	// HandleSnapshot is called instead of HandleEntry when the whole state is replaced: at startup,
	// and when a snapshot from the leader is installed.
	HandleSnapshot(view *state.View)
}

// StateMachine implements raft.FSM. It applies committed entries to the state and notifies the
// Host.
type StateMachine struct {
	events StateEvents
	state  *state.State
	// failure is the first error from applying an entry or a snapshot; nothing is applied after it.
	// Only the applying goroutine uses it.
	failure    error
	changes    []state.Change // changes of the current batch
	applied    atomic.Uint64
	view       atomic.Pointer[state.View]
	entryBytes int // size of the entries applied since the last checkpoint

	// skipUntil is the index up to which entries are skipped, because the state already includes
	// them. Raft redelivers such entries after a reload, and after offering a snapshot that is
	// older than the state. skipUntil is 0 once raft has caught up with the state. After startup,
	// only the goroutine that applies entries uses it.
	skipUntil uint64
}

// StateEvents holds the callbacks of a StateMachine. They run on the goroutine that applies
// entries, so they must return quickly and never block.
type StateEvents struct {
	Host        Host
	OnCommitted func(index, term uint64) // before a batch is applied, with its last entry
	OnApplied   func(AppliedEntries)     // after a batch, before Host.HandleEntry
	OnRestored  func(*state.View)        // before Host.HandleSnapshot
	OnPublished func(*state.View)        // after the Host has received the view; may be nil
	OnInstalled func()                   // after a snapshot from the leader is installed
	// OnCheckpoint, if not nil, receives the state just after each entry that renews sessions, and
	// the size of the entries since the previous call.
	OnCheckpoint func(view *state.View, entryBytes int)
	// OnLevelRaised is called when an entry raises the format level, before the resulting view is
	// published.
	OnLevelRaised func(level uint32) error
	Fail          func(error) // an entry or snapshot cannot be applied: the node must stop
}

// AppliedEntries describes a batch of entries that were applied together.
type AppliedEntries struct {
	MembersChanged bool           // raft's configuration may have changed
	Changes        []state.Change // valid only during the call
}

var _ raft.BatchingFSM = (*StateMachine)(nil)

// NewStateMachine returns a StateMachine without a state. Call Replace or ImportState before using
// it.
func NewStateMachine(e StateEvents) *StateMachine { return &StateMachine{events: e} }

// View returns the state as this host has applied it.
func (m *StateMachine) View() *state.View { return m.view.Load() }

// AppliedIndex returns the index of the last entry that raft has applied, whether or not it changed
// the state.
func (m *StateMachine) AppliedIndex() uint64 { return m.applied.Load() }

// Apply applies a single entry. See ApplyBatch.
func (m *StateMachine) Apply(l *raft.Log) any { return m.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch applies entries and publishes a single view for all of them. Each result is nil or an
// error.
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

// maxReusedChanges limits the capacity of the slice of changes that is reused for the next batch. A
// larger slice is discarded.
const maxReusedChanges = 1024

// clearChanges resets the changes buffer, and frees it if it has grown large.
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
	earlierChanges := len(m.changes)
	m.changes, err = m.state.AppendApplied(m.changes, l.Index, l.Data)
	if err != nil {
		return fmt.Errorf("%w (this host stops here, so as not to diverge from the others)", err)
	}

	m.entryBytes += len(l.Data)
	if m.events.OnCheckpoint != nil && renewsSessions(m.changes[earlierChanges:]) {
		m.events.OnCheckpoint(m.state.View(), m.entryBytes)
		m.entryBytes = 0
	}
	if raised := m.state.Level(); raised > level {
		return m.events.OnLevelRaised(raised)
	}
	return nil
}

func renewsSessions(changes []state.Change) bool {
	for i := range changes {
		if kind := changes[i].Kind; kind == state.BatchRenewed || kind == state.SessionRenewed {
			return true
		}
	}
	return false
}

func (m *StateMachine) fail(err error) {
	m.failure = err
	m.events.Fail(err)
}

// Snapshot captures the current state in constant time. Raft writes it out later.
func (m *StateMachine) Snapshot() (raft.FSMSnapshot, error) {
	if m.failure != nil {
		return nil, m.failure
	}
	if m.skipUntil != 0 {
		return nil, errReplaying
	}
	return storage.StateSnapshot{View: m.state.View()}, nil
}

// Restore replaces the state with a snapshot, unless the snapshot is older than the current state.
// If the snapshot cannot be read, the node must stop, because the leader would resend the same
// snapshot forever.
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

// errReplaying is returned for an attempt to take a snapshot while raft is redelivering old
// entries. The state in such a snapshot would be newer than the index that raft records for it.
var errReplaying = errors.New("entries that are already in the state are still being replayed")

// ImportState starts from the state that the previous daemon process handed over in a reload. It
// does not call Host.HandleSnapshot, because the Host already has that state.
func (m *StateMachine) ImportState(s *state.State) {
	m.state = s
	view := s.View()
	m.skipUntil = view.Index()
	m.view.Store(view)
	m.applied.Store(view.Index())
	m.events.OnRestored(view)
	m.notePublished(view)
}

// Replace replaces the whole state and notifies the Host.
func (m *StateMachine) Replace(s *state.State) {
	m.state = s
	view := s.View()
	m.view.Store(view)
	m.applied.Store(view.Index())
	m.events.OnRestored(view)
	m.events.Host.HandleSnapshot(view)
	m.notePublished(view)
}
