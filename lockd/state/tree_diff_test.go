package state

import (
	"bytes"
	"fmt"
	"maps"
	"testing"

	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/tests/support/property"
)

// namedTree is a model of the tree, limited to what a Change can describe. It holds all directory
// entries, and the properties of each node that has a name.
type namedTree struct {
	names map[dirent]bool
	nodes map[uint64]string
}

func treeOf(v *View) namedTree {
	t := namedTree{map[dirent]bool{}, map[uint64]string{}}
	for dir := range v.nodes.Scan {
		for name, n := range v.Entries(dir, "") {
			t.names[dirent{dir, n.Ino, name}] = true
		}
	}
	v.nodes.Scan(func(ino uint64, n *Node) bool {
		if !n.IsUnlinked() {
			t.nodes[ino] = describeNode(n)
		}
		return true
	})
	return t
}

func describeNode(n *Node) string {
	return fmt.Sprint(n.Perm, n.UID, n.GID, n.Atime, n.Mtime, n.Ctime, n.Generation, n.Invalid, string(n.Value), n.Xattrs)
}

// apply applies changes. It reads the properties of changed nodes from the view, as hosts do.
func (t namedTree) apply(changes []Change, v *View) {
	var set []dirent
	for _, c := range changes {
		from := dirent{parent: c.Parent, name: c.Name, ino: c.Ino}
		switch c.Kind {
		case NodeRemoved:
			delete(t.names, from)
			delete(t.nodes, c.Ino)
		case LinkRemoved:
			delete(t.names, from)
		case NodeMoved:
			delete(t.names, from)
			set = append(set, dirent{parent: c.NewParent, name: c.NewName, ino: c.Ino})
		case NodeCreated:
			set = append(set, from)
			t.nodes[c.Ino] = describeNode(v.Node(c.Ino))
		default:
			if !v.Node(c.Ino).IsUnlinked() {
				t.nodes[c.Ino] = describeNode(v.Node(c.Ino))
			}
		}
	}
	for _, e := range set {
		t.names[e] = true
	}
}

// TestChangesSinceLeadToSameTree checks that the changes returned by ChangesSince turn the old tree
// into the new tree. This must hold even if the new view was restored from a snapshot.
func TestChangesSinceLeadToSameTree(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		s := New()
		s.cur.level = rapid.SampledFrom([]uint32{NewestLevel, FirstLevel}).Draw(t, "level")
		g := &commandGenerator{draw: drawnByRapid(t), state: s}
		old := s.View()
		for index := uint64(1); index <= 40; index++ {
			cmds := g.drawEntry(index)
			if _, err := s.Apply(index, EncodeEntry(cmds)); err != nil {
				t.Fatal(err)
			}
			if !g.chance() {
				continue
			}
			var snap bytes.Buffer
			if _, err := s.View().WriteTo(&snap); err != nil {
				t.Fatal(err)
			}
			restored, err := ReadSnapshot(&snap)
			if err != nil {
				t.Fatal(err)
			}
			now := restored.View()
			changes := now.ChangesSince(old)
			got, want := treeOf(old), treeOf(now)
			if got.apply(changes, now); !maps.Equal(got.names, want.names) || !maps.Equal(got.nodes, want.nodes) {
				t.Fatalf("by %v\nnames %v\nwant  %v\nnodes %v\nwant  %v", changes, got.names, want.names, got.nodes, want.nodes)
			}
			if again := now.ChangesSince(s.View()); len(again) != 0 {
				t.Fatalf("ChangesSince an identical view = %v, want none", again)
			}
			old = s.View()
		}
	})
}

// dirent is an entry of a directory.
type dirent struct {
	parent, ino uint64
	name        string
}
