package inotify

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/tests/support/property"
)

// tree is a test model of a file tree. It maps each name to the node that it refers to.
type tree map[Name]Entry

// TestStepsLeadToTheActualTree checks that a Backlog gives inotify watchers an accurate picture of
// a randomly changing tree. It applies each [Step] to a second tree, which models what the watchers
// see. Every step must be valid there, and the two trees must match in the end.
//
// The test also simulates lookups. Once a lookup has found a name, watchers must see its removal.
func TestStepsLeadToTheActualTree(t *testing.T) { property.Check(t, checkSteps) }

func checkSteps(t *rapid.T) {
	mergeFrom := rapid.SampledFrom([]int{1, 3, maxUnmergedSteps}).Draw(t, "merge from")
	names := &Backlog{mergeThreshold: mergeFrom}
	found, awaited := map[Name]bool{}, map[Name]bool{}
	leave := func(n Name) {
		if found[n] {
			awaited[n] = true
		}
		delete(found, n)
	}

	actual, shown := tree{}, tree{}
	next := uint64(1)
	var ended []uint64
	name := func(label string) Name {
		dirs := []uint64{1}
		for _, e := range actual {
			if e.Dir {
				dirs = append(dirs, e.Ino)
			}
		}
		return Name{dirs[rapid.IntRange(0, len(dirs)-1).Draw(t, label+" in")], string(rune('a' + rapid.IntRange(0, 2).Draw(t, label)))}
	}

	changes := map[string]func(*rapid.T){
		"make": func(t *rapid.T) {
			if n := name("name"); actual[n].isNone() {
				next++
				actual[n] = Entry{Ino: next, Dir: rapid.Bool().Draw(t, "dir")}
				names.AddName(n, actual[n])
			}
		},
		"remove": func(*rapid.T) {
			if n := name("name"); !actual[n].isNone() && actual.isEmpty(actual[n].Ino) {
				names.RemoveName(n, actual[n])
				leave(n)
				delete(actual, n)
			}
		},
		"move": func(*rapid.T) {
			from, to := name("from"), name("to")
			e, replaced := actual[from], actual[to]
			if e.isNone() || from == to || actual.isBelow(to.Parent, e.Ino) || (!replaced.isNone() && (replaced.Dir != e.Dir || !actual.isEmpty(replaced.Ino))) {
				return
			}
			names.MoveName(from, to, e, !replaced.isNone())
			leave(from)
			delete(found, to)
			delete(actual, from)
			actual[to] = e
		},
		"write": func(*rapid.T) {
			if n := name("name"); !actual[n].isNone() {
				names.AddEvents(n, actual[n].Ino, CloseWrite)
			}
		},
		"find": func(*rapid.T) {
			if n := name("name"); !actual[n].isNone() {
				names.NoteSeen(n)
				found[n] = true
			}
		},
		"remove here": func(*rapid.T) {
			if n := name("name"); !actual[n].isNone() && actual.isEmpty(actual[n].Ino) {
				if names.StartStep(); names.current != nil && !slices.Contains(names.current.names(), n) {
					ended = shown.apply(t, *names.current, ended, awaited)
				}
				names.MarkEmitted(n)
				names.FinishStep()
				delete(actual, n)
				delete(shown, n)
				delete(found, n)
				delete(awaited, n)
			}
		},
		"show": func(t *rapid.T) { ended = shown.show(t, names, ended, awaited) },
		"hand over": func(t *rapid.T) {
			if rapid.Bool().Draw(t, "during a step") {
				names.StartStep()
			}
			list := names.Export()
			names = &Backlog{mergeThreshold: mergeFrom}
			names.Import(list)
		},
		"end": func(*rapid.T) {
			next++
			ended = append(ended, next)
			names.DeleteNode(Entry{Ino: next})
		},
	}

	t.Repeat(changes)
	for names.Len() > 0 {
		ended = shown.show(t, names, ended, awaited)
	}
	if !maps.EqualFunc(actual, shown, func(a, b Entry) bool { return a.Dir == b.Dir }) || len(ended) > 0 {
		t.Fatalf("watchers saw the tree\n%v\nbut the real tree is\n%v\nnodes without a DeleteSelf: %v", shown, actual, ended)
	}
	if len(awaited) > 0 {
		t.Fatalf("no removal event for the names %v, which programs had seen", awaited)
	}
	if len(names.byName)+len(names.touches) > 0 {
		t.Fatalf("the indexes of the drained backlog are not empty: %+v", names)
	}
}

// show applies the Backlog's next change, if any, to the tree that inotify watchers see. It also
// checks off the event that the change emits:
//
//   - ended lists the nodes that still need IN_DELETE_SELF. The updated list is returned.
//   - awaited holds the names that still need a removal event.
func (shown tree) show(t *rapid.T, names *Backlog, ended []uint64, awaited map[Name]bool) []uint64 {
	s, ok := names.StartStep()
	if !ok {
		return ended
	}
	defer names.FinishStep()
	return shown.apply(t, s, ended, awaited)
}

func (shown tree) apply(t *rapid.T, s Step, ended []uint64, awaited map[Name]bool) []uint64 {
	if s.removesName(s.Name) {
		delete(awaited, s.Name)
	}
	switch s.Kind {
	case DeleteSelf:
		if len(ended) == 0 || ended[0] != s.Entry.Ino {
			t.Fatalf("got step %+v, but the next deleted nodes are %v", s, ended)
		}
		return ended[1:]
	case Move:
		if (!s.Name.isNone() && shown[s.Name].isNone()) || shown[s.To].isNone() == s.Replaces {
			t.Fatalf("step %+v is impossible in the tree that watchers have seen: %v", s, shown)
		}
		delete(shown, s.Name)
		shown[s.To] = s.Entry
	case Create:
		if !shown[s.Name].isNone() {
			t.Fatalf("step %+v is impossible in the tree that watchers have seen: %v", s, shown)
		}
		shown[s.Name] = s.Entry
	case Delete:
		if shown[s.Name].isNone() {
			t.Fatalf("step %+v is impossible in the tree that watchers have seen: %v", s, shown)
		}
		delete(shown, s.Name)
	}
	return ended
}

func (t tree) isEmpty(dir uint64) bool {
	for n := range t {
		if n.Parent == dir {
			return false
		}
	}
	return true
}

// isBelow reports whether the first directory is the same as the second, or lies below it.
func (t tree) isBelow(dir, top uint64) bool {
	if dir == top {
		return true
	}
	for n, e := range t {
		if e.Ino == dir {
			return t.isBelow(n.Parent, top)
		}
	}
	return false
}

// TestSteps checks which [Step] values a Backlog queues for various changes to the tree. A Backlog
// merges changes only when it is long, so each case runs on both a short and a long one.
func TestSteps(t *testing.T) {
	file, other := Entry{Ino: 2}, Entry{Ino: 3}
	a, b := Name{1, "a"}, Name{1, "b"}
	publish := func(l *Backlog, e Entry, replaces bool) {
		l.AddName(a, e)
		l.AddEvents(a, e.Ino, CloseWrite)
		l.MoveName(a, b, e, replaces)
	}

	for _, test := range []struct {
		what        string
		add         func(l *Backlog)
		short, long string
	}{
		{"made and removed", func(l *Backlog) { l.AddName(a, file); l.RemoveName(a, file) }, "+a -a", "~"},
		{"made, found and removed twice", func(l *Backlog) {
			for _, e := range []Entry{file, other} {
				l.AddName(a, e)
				l.NoteSeen(a)
				l.RemoveName(a, e)
			}
		}, "+a -a +a -a", "+a -a ~"},
		{"written and moved", func(l *Backlog) { publish(l, file, false) }, "+a ~a a>b", "~ >b ~b"},
		{"replaced twice", func(l *Backlog) { publish(l, file, true); publish(l, other, true) }, "+a ~a a>b +a ~a a>b", "~ >b ~b ~b"},
		{"moved, and the old name made here", func(l *Backlog) { l.MoveName(a, b, file, false); l.MarkEmitted(a) }, ">b", ">b"},
		{"moved, and the new name removed here", func(l *Backlog) { l.MoveName(a, b, file, false); l.MarkEmitted(b) }, "-a", "-a"},
	} {
		for mergeFrom, want := range map[int]string{maxUnmergedSteps: test.short, 1: test.long} {
			l := &Backlog{mergeThreshold: mergeFrom}
			test.add(l)
			var steps []string
			for s, ok := l.StartStep(); ok; s, ok = l.StartStep() {
				steps = append(steps, map[Kind]string{
					Create: "+" + s.Name.Name, Delete: "-" + s.Name.Name, Move: s.Name.Name + ">" + s.To.Name, Touch: "~" + s.Name.Name,
				}[s.Kind])
			}
			if got := strings.Join(steps, " "); got != want {
				t.Errorf("%s, with merge threshold %d: steps = %q, want %q", test.what, mergeFrom, got, want)
			}
		}
	}
}

// TestBacklogIsBounded checks that a Backlog, the queue of changes that await inotify events,
// cannot grow without limit. Another host can create and remove names faster than this host emits
// the events.
func TestBacklogIsBounded(t *testing.T) {
	var l Backlog
	for i := range uint64(3 * maxPending) {
		n, e := Name{1, fmt.Sprint(i)}, Entry{Ino: i + 2}
		l.AddName(n, e)
		l.AddEvents(n, e.Ino, Modify)
		l.RemoveName(n, e)
	}
	if l.Len() > maxUnmergedSteps+3 {
		t.Errorf("%d steps for names that were created and removed again, want most of them merged", l.Len())
	}

	for i := range uint64(3 * maxPending) {
		l.AddName(Name{7, fmt.Sprint(i)}, Entry{Ino: i + 2})
	}
	if l.Len() > 2*maxPending || l.touches[7] == nil {
		t.Errorf("a full backlog has %d steps and the directory event %v, want at most 2*maxPending steps and an event", l.Len(), l.touches[7])
	}
}

func TestFullBacklogLosesNoEventOfAFile(t *testing.T) {
	const files = 3 * maxPending
	var old, next Backlog
	for node := range uint64(files) {
		old.AddEvents(Name{1, fmt.Sprint(node)}, node+2, CloseWrite)
	}
	next.Import(old.Export())
	for _, b := range []*Backlog{&old, &next} {
		shown := map[uint64]bool{}
		for s, ok := b.StartStep(); ok; s, ok = b.StartStep() {
			if shown[s.Entry.Ino] = true; s.Events != CloseWrite || b.Len() > maxPending {
				t.Fatalf("got step %+v with %d more pending, want CloseWrite and at most maxPending", s, b.Len())
			}
		}
		if len(shown) != files {
			t.Errorf("%d of %d files got their event", len(shown), files)
		}
	}
}

func TestCreatedAndRemovedLinkHasNoEvents(t *testing.T) {
	b := Backlog{mergeThreshold: 1}
	link, file := Name{1, "link"}, Entry{Ino: 2}
	b.AddName(link, file)
	b.AddLinkEvents(link, Modify)
	b.RemoveName(link, file)
	if s, _ := b.StartStep(); s != (Step{Kind: Touch, Entry: Entry{Ino: 1}, Events: Attrib}) || b.Len() > 0 {
		t.Errorf("the step %+v and %d more, want only IN_ATTRIB of the directory", s, b.Len())
	}
}

func TestHandoverKeepsEventsBeforeTheMoveOfTheirFile(t *testing.T) {
	var old, next Backlog
	from, to, file := Name{1, "from"}, Name{1, "to"}, Entry{Ino: 2}
	old.AddName(from, file)
	old.AddEvents(from, file.Ino, CloseWrite)
	old.AddLinkEvents(Name{1, "link"}, CloseWrite)
	old.MoveName(from, to, file, false)
	old.AddEvents(to, file.Ino, MoveSelf)
	next.Import(old.Export())
	for old.Len() > 0 {
		want, _ := old.StartStep()
		if got, _ := next.StartStep(); got != want {
			t.Fatalf("step after the handover = %+v, want %+v", got, want)
		}
	}
}
