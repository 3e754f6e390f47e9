package state

import (
	"fmt"
	"reflect"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/tests/support/property"
)

// checkCtimes checks that every node whose value, attributes or path changed has a later Ctime.
func checkCtimes(before, after *View) error {
	return firstError(after.nodes.Scan, func(ino uint64, n *Node) error {
		was := before.Node(ino)
		if was == nil || was == n || was.Ctime < n.Ctime {
			return nil
		}
		same := *was
		same.Invalid = n.Invalid                                       // this flag does not affect the Ctime
		same.changeContents(func(c *Contents) { c.Member = n.Member }) // nor does a member's record
		if !reflect.DeepEqual(&same, n) {
			return fmt.Errorf("node %d changed with its ctime at %d, then %d", ino, was.Ctime, n.Ctime)
		}
		return nil
	})
}

// TestRandomHistories applies random commands to two states, one of which is occasionally restored
// from a snapshot. Both must produce the same changes and digests, satisfy the invariants, and
// leave earlier views unchanged.
func TestRandomHistories(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		s, replica := New(), New()
		g := &commandGenerator{draw: drawnByRapid(t), state: s, lastLevel: NewestLevel}
		s.stepsPerEntry, s.cur.level = pick(g, maxWorkSteps, stepChange), NewestLevel-g.small(NewestLevel-1)
		replica.stepsPerEntry, replica.cur.level = s.stepsPerEntry, s.cur.level

		var old *View
		var oldDigest [32]byte
		generations := pathGenerations{}
		for index := uint64(1); index <= 60; index++ {
			cmds := g.drawEntry(index)
			entry := EncodeEntry(cmds)
			before := s.View()
			changes, err := s.Apply(index, entry)
			if err != nil {
				t.Fatal(err)
			}
			again, err := replica.Apply(index, entry)
			if err != nil {
				t.Fatal(err)
			}
			if !slices.Equal(changes, again) {
				t.Fatalf("%v\nchanges   %v\nreplica's %v", cmds, changes, again)
			}

			g.noteEnded()
			if err := s.Check(); err != nil {
				t.Fatalf("invariant broken after %v: %v", cmds, err)
			}
			if err := checkCtimes(before, s.View()); err != nil {
				t.Fatalf("invariant broken after %v: %v", cmds, err)
			}
			if !s.View().CanDescendFrom(before) || (old != nil && !s.View().CanDescendFrom(old)) {
				t.Fatalf("after %v: CanDescendFrom an earlier view = false, want true", cmds)
			}
			if err := generations.check(s.View()); err != nil {
				t.Fatalf("invariant broken after %v: %v", cmds, err)
			}

			if g.chance() {
				if old != nil && old.Digest() != oldDigest {
					t.Fatalf("%v: an older view has changed", cmds)
				}
				old = s.View()
				oldDigest = old.Digest()
			}
			if g.chance() {
				if replica, err = copyBySnapshot(s); err != nil {
					t.Fatal(err)
				}
				if s.View().Digest() != replica.View().Digest() {
					t.Fatal("the replica's digest differs from the state's")
				}
			}
		}
		if s.View().Digest() != replica.View().Digest() {
			t.Fatal("the replica's digest differs from the state's")
		}

		s.ResetForRestore()
		if err := s.Check(); err != nil {
			t.Fatal(err)
		}
		for h := range s.View().AllHostLocks() {
			if h.Session != OrphanHolder {
				t.Fatal("a session's host lock survived ResetForRestore")
			}
		}
		for range s.View().Hosts() {
			t.Fatal("a host survived ResetForRestore")
		}
	})
}
