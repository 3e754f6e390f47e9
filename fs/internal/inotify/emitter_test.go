package inotify

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/tests/support/faketime"
)

// uncachedMount is a Mount for which the kernel has cached nothing. It records the arguments of
// HasNode.
type uncachedMount struct{ nodes []uint64 }

func (m *uncachedMount) OpenRoot() (int, bool)                      { return -1, false }
func (m *uncachedMount) HasNode(node uint64) bool                   { m.nodes = append(m.nodes, node); return false }
func (m *uncachedMount) DropName(uint64, string)                    {}
func (m *uncachedMount) PathByNumber(uint64) string                 { return "" }
func (m *uncachedMount) UnwatchedPath() string                      { return "" }
func (m *uncachedMount) AwaitInvalidations(uint64, <-chan struct{}) {}

// namelessTree is a stub [Tree] that finds no name for any node.
type namelessTree struct{}

func (namelessTree) NameOf(uint64) (Name, bool) { return Name{}, false }
func (namelessTree) LinksOf(uint64) []Name      { return nil }
func (namelessTree) IsDir(uint64) bool          { return false }
func (namelessTree) AwaitChanges()              {}
func (namelessTree) Root() uint64               { return 1 }

// TestBlockingLocksOfOneFile checks that a file gets an inotify event if any of its locks is still
// blocking a request. It passes two locks to EmitIfStillBlocking, in both orders: one that is still
// blocking and one that is not.
func TestBlockingLocksOfOneFile(t *testing.T) {
	for _, blocking := range [][]bool{{true, false}, {false, true}} {
		faketime.Test(t, func(t *testing.T) {
			var m uncachedMount
			r, err := New(Options{Mount: &m, Tree: namelessTree{}, Logger: slog.Default()})
			if err != nil {
				t.Fatal(err)
			}
			for _, isBlocking := range blocking {
				r.EmitIfStillBlocking(2, func() bool { return isBlocking })
			}
			r.Start()
			faketime.Sleep(time.Second) // fake time
			r.Close()
			if !slices.Contains(m.nodes, 2) {
				t.Errorf("no event for a file whose locks are still blocking as follows: %v", blocking)
			}
		})
	}
}

// linkedTree is a tree in which every file has one additional hard link.
type linkedTree struct{ namelessTree }

func (linkedTree) LinksOf(uint64) []Name { return []Name{{1, "link"}} }

func TestPendingCloseIsHandedOverForEachName(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		r, err := New(Options{Mount: new(uncachedMount), Tree: linkedTree{}, Logger: slog.Default()})
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		r.AddChanges(1, func(c *EntryChanges) { c.AddWrite(nil, 2, Modify) })
		events := r.Export().Events
		if !slices.Contains(events, NodeEvents{Node: 2, Events: CloseWrite}) ||
			!slices.Contains(events, NodeEvents{Name: Name{1, "link"}, Events: CloseWrite}) {
			t.Errorf("exported events = %+v, want CloseWrite for the node and for its link", events)
		}
	})
}

// namedTree is a tree in which each node has a name in the root.
type namedTree struct{ namelessTree }

func (namedTree) NameOf(uint64) (Name, bool) { return Name{1, "name"}, true }

func TestMovedDirectoryIsLookedUpAheadOfManySteps(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var m uncachedMount
		r, err := New(Options{Mount: &m, Tree: namedTree{}, Logger: slog.Default()})
		if err != nil {
			t.Fatal(err)
		}
		r.AddChanges(1, func(c *EntryChanges) {
			for node := range uint64(2 * maxAheadOfMove) {
				c.AddEvent(10+node, Attrib)
			}
			c.MoveName(Name{1, "old"}, Name{1, "name"}, Entry{Ino: 2, Dir: true}, false)
		})
		r.Start()
		synctest.Wait()
		r.Close()
		if len(m.nodes) == 0 || m.nodes[0] != 2 {
			t.Errorf("the nodes were checked in the order %v, want directory 2 first", m.nodes)
		}
	})
}

// laggingMount is a Mount whose kernel cache never catches up with the log.
type laggingMount struct{ uncachedMount }

func (*laggingMount) AwaitInvalidations(_ uint64, stop <-chan struct{}) { <-stop }

// TestPauseDoesNotWaitForInvalidations pauses an Emitter, as a reload does, while an event is
// waiting for the kernel's cache to be invalidated. Pause must return, and Export must include the
// event.
func TestPauseDoesNotWaitForInvalidations(t *testing.T) {
	for _, add := range []func(*EntryChanges){
		func(b *EntryChanges) { b.AddName(Name{1, "a"}, Entry{Ino: 2}) },
		func(b *EntryChanges) { b.AddEvent(2, Modify) },
	} {
		faketime.Test(t, func(t *testing.T) {
			r, err := New(Options{Mount: new(laggingMount), Tree: namelessTree{}, Logger: slog.Default()})
			if err != nil {
				t.Fatal(err)
			}
			defer r.Close()
			r.AddChanges(1, add)
			r.Start()
			synctest.Wait()
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if err := r.Pause(ctx); err != nil {
				t.Fatal(err)
			}
			if h := r.Export(); len(h.Names)+len(h.Events) != 1 {
				t.Errorf("Export = %+v, want exactly one pending change", h)
			}
		})
	}
}
