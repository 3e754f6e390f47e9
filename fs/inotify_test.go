package fs

import (
	"testing"

	"github.com/lockfs/lockfs/fs/internal/inotify"
	"github.com/lockfs/lockfs/lockd/state"
)

func TestCommitKeepsItsNameThroughLaterChanges(t *testing.T) {
	commit := state.Change{Kind: state.ValueCommitted, Ino: 5}
	names := formerNames([]state.Change{
		commit, {Kind: state.NodeMoved, Ino: 5, Parent: 1, Name: "a", NewParent: 1, NewName: "b"},
		commit, {Kind: state.NodeRemoved, Ino: 5, Parent: 1, Name: "b"},
		commit,
	})
	for i, want := range map[int]inotify.Name{0: {Parent: 1, Name: "a"}, 2: {Parent: 1, Name: "b"}, 4: {}} {
		if names[i] != want {
			t.Errorf("change %d: %v, want %v", i, names[i], want)
		}
	}
}
