package state

import (
	"testing"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// TestRenameTarget checks that a Rename with a Target succeeds only if the new name still refers to
// that node.
func TestRenameTarget(t *testing.T) {
	var q proposer
	s := newAtLevel(NewestLevel)
	const session = 1 // the index of the entry that opens it
	q.apply(t, s, 0, &statepb.OpenSession{Host: "a", Nonce: 1})
	made := map[string]uint64{}
	for _, name := range []string{"from", "to"} {
		q.apply(t, s, session, &statepb.Make{Parent: Root, Name: []byte(name), Dir: true, Perm: 0o755})
		made[name] = s.View().Lookup(Root, name).Ino
	}
	move := func(name, to string, target uint64) {
		q.apply(t, s, session, &statepb.Rename{Parent: Root, Name: []byte(name), NewParent: Root, NewName: []byte(to), Target: target})
	}
	move("to", "elsewhere", 0)
	move("from", "to", made["to"])
	if s.View().Lookup(Root, "from") == nil || s.View().Lookup(Root, "to") != nil {
		t.Error("Rename succeeded although its target had been moved away")
	}
	move("elsewhere", "to", 0)
	move("from", "to", made["to"])
	if n := s.View().Lookup(Root, "to"); n == nil || n.Ino != made["from"] {
		t.Errorf("node named to = %v, want inode %d", n, made["from"])
	}
}
