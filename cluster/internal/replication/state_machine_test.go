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
