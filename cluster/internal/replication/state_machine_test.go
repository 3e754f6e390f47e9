package replication

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/lockd/state/statetest"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// TestUnknownSnapshotStopsTheNode checks that a snapshot written by a newer version is a fatal
// error.
func TestUnknownSnapshotStopsTheNode(t *testing.T) {
	var b bytes.Buffer
	_, err := state.New().View().WriteTo(&b)
	fixture.Must(t, err)
	newer := b.Bytes()
	newer[8]++ // the version that follows the magic
	var failed error
	m := NewStateMachine(StateEvents{Fail: func(err error) { failed = err }})
	if err := m.Restore(io.NopCloser(bytes.NewReader(newer))); !errors.Is(err, state.ErrNewerVersion) {
		t.Errorf("Restore = %v, want ErrNewerVersion", err)
	}
	if failed == nil || !strings.Contains(failed.Error(), "install the version") {
		t.Errorf("Fail was called with %v, want advice to install a newer version", failed)
	}
	if _, err := m.Snapshot(); err == nil {
		t.Error("Snapshot succeeded after a failed Restore")
	}
}

// levelHost is a Host that records the latest format level it has seen.
type levelHost struct{ level uint32 }

func (h *levelHost) HandleEntry(_ uint64, _ []state.Change, view *state.View) { h.level = view.Level() }
func (h *levelHost) HandleSnapshot(view *state.View)                          { h.level = view.Level() }

// A new format level must be saved in the data directory before the lock manager sees it. If saving
// fails, the state machine must report a fatal error.
func TestRaisedLevelIsRecordedFirst(t *testing.T) {
	raise := &raft.Log{Index: 1, Data: state.EncodeEntry([]*statepb.Command{
		{Op: &statepb.Command_RaiseLevel{RaiseLevel: &statepb.RaiseLevel{Level: state.NewestLevel}}},
	})}
	for _, failure := range []error{nil, errors.New("the disk fails")} {
		host, recorded := &levelHost{}, uint32(0)
		var failed error
		var m *StateMachine
		m = NewStateMachine(StateEvents{
			Host: host, OnCommitted: func(uint64, uint64) {}, OnApplied: func(AppliedEntries) {}, OnRestored: func(*state.View) {}, OnInstalled: func() {},
			Fail: func(err error) { failed = err },
			OnLevelRaised: func(level uint32) error {
				if host.level != state.FirstLevel || m.View().Level() != state.FirstLevel {
					t.Error("the new level is visible already")
				}
				recorded = level
				return failure
			},
		})
		m.Replace(state.New())
		m.Apply(raise)
		want := uint32(state.NewestLevel)
		if failure != nil {
			want = state.FirstLevel
		}
		if recorded != state.NewestLevel || host.level != want || !errors.Is(failed, failure) {
			t.Errorf("with the error %v: level %d is recorded, the host has %d, the node fails with %v", failure, recorded, host.level, failed)
		}
		if _, err := m.Snapshot(); !errors.Is(err, failure) {
			t.Errorf("with the error %v a snapshot returns %v", failure, err)
		}
	}
}

// A host takes the last value of a removed file from the view that comes with the removal, to serve
// the processes that still have the file open. Checkpoints in the same batch must not hide it.
func TestBatchKeepsDeletedNodesAcrossCheckpoints(t *testing.T) {
	var checkpoints []*state.View
	m := NewStateMachine(StateEvents{
		Host: &levelHost{}, OnCommitted: func(uint64, uint64) {}, OnApplied: func(AppliedEntries) {}, OnRestored: func(*state.View) {},
		OnCheckpoint: func(view *state.View, _ int) { checkpoints = append(checkpoints, view) },
		Fail:         func(err error) { t.Fatal(err) },
	})
	m.Replace(statetest.New())

	const session = 2 // the index of the entry that opens it
	index, seq := m.View().Index(), uint64(0)
	entry := func(c *statepb.Command) *raft.Log {
		index++
		if c.Session != 0 {
			seq++
			c.Seq = seq
		}
		return &raft.Log{Index: index, Data: state.EncodeEntry([]*statepb.Command{c})}
	}
	create := func(name string) *raft.Log {
		return entry(&statepb.Command{Session: session, Op: &statepb.Command_Make{Make: &statepb.Make{Parent: state.Root, Name: []byte(name)}}})
	}
	remove := func(name string) *raft.Log {
		op := &statepb.Remove{Parent: state.Root, Name: []byte(name), Posix: true, Drop: true}
		return entry(&statepb.Command{Session: session, Op: &statepb.Command_Remove{Remove: op}})
	}
	renew := func() *raft.Log {
		return entry(&statepb.Command{Op: &statepb.Command_Renew{Renew: &statepb.Renew{Renewals: []*statepb.Renewal{{Session: session}}}}})
	}

	openSession := entry(&statepb.Command{Op: &statepb.Command_OpenSession{OpenSession: &statepb.OpenSession{Host: "a", Nonce: 1}}})
	m.ApplyBatch([]*raft.Log{openSession, create("first"), create("second")})
	first, second := m.View().Lookup(state.Root, "first"), m.View().Lookup(state.Root, "second")

	m.ApplyBatch([]*raft.Log{remove("first"), renew(), remove("second"), renew()})
	if len(checkpoints) != 2 {
		t.Fatalf("the batch has %d checkpoints, want 2", len(checkpoints))
	}
	for _, want := range []*state.Node{first, second} {
		if got, _ := m.View().DeletedNode(want.Ino); got == nil {
			t.Errorf("the batch's view lacks the deleted file %q", want.Name)
		}
	}
	if got, _ := checkpoints[0].DeletedNode(second.Ino); got != nil {
		t.Error("a later deletion has changed the view of the first checkpoint")
	}

	m.Apply(renew())
	if got, _ := m.View().DeletedNode(first.Ino); got != nil {
		t.Error("the next batch still keeps the deleted file in memory")
	}
}
