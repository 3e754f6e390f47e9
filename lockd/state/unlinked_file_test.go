package state

import (
	"testing"

	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/property"
)

// TestRemovedFileKeepsItsCommits checks that an unlinked file never loses an acknowledged commit.
// Three hosts randomly write to the file and close it. Whenever the state deletes the file, the
// test saves a copy. The hosts try to recreate the file by sending these copies, including outdated
// ones, in Keep commands.
func TestRemovedFileKeepsItsCommits(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		s := New()
		for _, host := range []string{"a", "b", "c"} { // the sessions 1, 2 and 3
			applyTo(t, s, 0, &statepb.OpenSession{Host: host, Nonce: 1})
		}
		applyTo(t, s, 0, &statepb.RaiseLevel{Level: NewestLevel})
		applyTo(t, s, 1, &statepb.Make{Parent: Root, Name: []byte("x")})
		applyTo(t, s, 1, &statepb.Remove{Parent: Root, Name: []byte("x"), Posix: true, Drop: true})
		var copies []*statepb.EndedFile
		commits := 0
		for range rapid.IntRange(10, 60).Draw(t, "commands") {
			if n, index := s.View().DeletedNode(2); n != nil {
				copies = append(copies, CopyDeletedFile(n, index))
			}
			session := uint64(rapid.IntRange(1, 3).Draw(t, "session"))
			switch rapid.IntRange(0, 2).Draw(t, "command") {
			case 0:
				applyTo(t, s, session, &statepb.Keep{Ino: 2, Ended: rapid.SampledFrom(copies).Draw(t, "copy")})
			case 1:
				changes := applyTo(t, s, session, &statepb.Commit{Ino: 2, Posix: true, Change: &statepb.Commit_Append{Append: []byte("x")}})
				if changes[len(changes)-1].Code == OK {
					commits++
				}
			case 2:
				applyTo(t, s, session, &statepb.Forget{Ino: 2})
			}
			if n := s.cur.Node(2); n != nil && (n.Generation != uint64(commits) || len(n.Value) != commits) {
				t.Fatalf("after %d commits the value is %q of generation %d", commits, n.Value, n.Generation)
			}
		}
	})
}
