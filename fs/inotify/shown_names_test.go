package inotify

import (
	"fmt"
	"maps"
	"testing"

	"pgregory.net/rapid"
)

// tree maps the names of a tree to their entries.
type tree map[Name]Entry

// TestStepsLeadToTheActualTree changes a tree at random and takes steps in between. Each step must be possible in the tree as shown so far,
// and in the end the shown tree is the actual one.
func TestStepsLeadToTheActualTree(t *testing.T) { rapid.Check(t, checkSteps) }

func checkSteps(t *rapid.T) {
	var names ShownNames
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
				actual[n] = Entry{next, rapid.Bool().Draw(t, "dir")}
				names.AddName(n, actual[n])
			}
		},
		"remove": func(*rapid.T) {
			if n := name("name"); !actual[n].isNone() && actual.isEmpty(actual[n].Ino) {
				names.RemoveName(n, actual[n])
				delete(actual, n)
			}
		},
		"move": func(*rapid.T) {
			from, to := name("from"), name("to")
			e, replaced := actual[from], actual[to]
			if e.isNone() || from == to || actual.isBelow(to.Parent, e.Ino) || !replaced.isNone() && (replaced.Dir != e.Dir || !actual.isEmpty(replaced.Ino)) {
				return
			}
			if !replaced.isNone() {
				names.RemoveName(to, replaced)
			}
			names.MoveName(from, to, e)
			delete(actual, from)
			actual[to] = e
		},
		"show": func(t *rapid.T) { ended = shown.show(t, &names, ended) },
		"hand over": func(t *rapid.T) {
			if rapid.Bool().Draw(t, "during a step") {
				names.BeginStep()
			}
			list := names.Export()
			names = ShownNames{}
			names.Import(list)
		},
		"end": func(*rapid.T) {
			next++
			ended = append(ended, next)
			names.EndNode(Entry{Ino: next})
		},
	}
	t.Repeat(changes)
	for names.Len() > 0 {
		ended = shown.show(t, &names, ended)
	}
	if !maps.Equal(actual, shown) || len(ended) > 0 {
		t.Fatalf("shown\n%v\nactual\n%v\nnot shown: the end of %v", shown, actual, ended)
	}
	if _, more := names.BeginStep(); more || len(names.byShown)+len(names.byActual)+len(names.queue) > 0 {
		t.Fatalf("something is left: %+v", names)
	}
}

// show takes a step. It returns the ended nodes that are still to be shown.
func (shown tree) show(t *rapid.T, names *ShownNames, ended []uint64) []uint64 {
	s, ok := names.BeginStep()
	if !ok {
		return ended
	}
	defer names.EndStep()
	switch s.Kind {
	case DeleteSelf:
		if len(ended) == 0 || ended[0] != s.Entry.Ino {
			t.Fatalf("step %+v, but the next nodes to end are %v", s, ended)
		}
		return ended[1:]
	case Move:
		if shown[s.Name] != s.Entry {
			t.Fatalf("step %+v, but %v was shown so far", s, shown)
		}
		delete(shown, s.Name)
		shown[s.To] = s.Entry
	case Create:
		if !shown[s.Name].isNone() {
			t.Fatalf("step %+v, but %v was shown so far", s, shown)
		}
		shown[s.Name] = s.Entry
	case Delete:
		if shown[s.Name] != s.Entry {
			t.Fatalf("step %+v, but %v was shown so far", s, shown)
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

// isBelow reports whether a directory is top or lies below it.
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

// TestStepsOfMergedChanges shows the steps that remain of several changes.
func TestStepsOfMergedChanges(t *testing.T) {
	file, other := Entry{2, false}, Entry{3, false}
	a, b, c := Name{1, "a"}, Name{1, "b"}, Name{1, "c"}
	for _, test := range []struct {
		what  string
		add   func(names *ShownNames)
		steps string
	}{
		{"made and removed", func(names *ShownNames) { names.AddName(a, file); names.RemoveName(a, file) }, ""},
		{"removed and made anew", func(names *ShownNames) { names.RemoveName(a, file); names.AddName(a, other) }, "-a2 +a3 "},
		{"moved twice", func(names *ShownNames) { names.MoveName(a, b, file); names.MoveName(b, c, file) }, "a2>c "},
		{"moved to and fro", func(names *ShownNames) { names.MoveName(a, b, file); names.MoveName(b, a, file) }, ""},
		{"moved replaced another", func(names *ShownNames) { names.RemoveName(b, other); names.MoveName(a, b, file) }, "a2>b "},
		{"swapped", func(names *ShownNames) {
			names.MoveName(a, c, file)
			names.MoveName(b, a, other)
			names.MoveName(c, b, file)
		}, "a2>b +a3 "},
		{"made, then moved replaced", func(names *ShownNames) {
			names.AddName(a, file)
			names.RemoveName(b, other)
			names.MoveName(a, b, file)
		}, "-b3 +b2 "},
		{"moved into what was made meanwhile", func(names *ShownNames) {
			names.MoveName(a, b, file)
			names.AddName(c, Entry{4, true})
			names.MoveName(b, Name{4, "d"}, file)
		}, "a2>d +c4 "},
		{"removed, and the end of it", func(names *ShownNames) { names.RemoveName(a, file); names.EndNode(file); names.AddName(b, other) }, "-a2 !2 +b3 "},
		{"shown by the kernel", func(names *ShownNames) { names.AddName(a, file); names.MarkShown(a) }, ""},
	} {
		var names ShownNames
		test.add(&names)
		got := ""
		for {
			s, ok := names.BeginStep()
			if !ok {
				break
			}
			switch s.Kind {
			case Move:
				got += fmt.Sprintf("%s%d>%s ", s.Name.Name, s.Entry.Ino, s.To.Name)
			case Create:
				got += fmt.Sprintf("+%s%d ", s.Name.Name, s.Entry.Ino)
			case Delete:
				got += fmt.Sprintf("-%s%d ", s.Name.Name, s.Entry.Ino)
			case DeleteSelf:
				got += fmt.Sprintf("!%d ", s.Entry.Ino)
			}
			names.EndStep()
		}
		if got != test.steps {
			t.Errorf("%s: %q, want %q", test.what, got, test.steps)
		}
	}
}

// TestMarkShownEndsTheCurrentStep: a step does not undo what the kernel has shown by itself in the meantime.
func TestMarkShownEndsTheCurrentStep(t *testing.T) {
	n, other, e := Name{1, "n"}, Name{2, "other"}, Entry{Ino: 7}
	for what, change := range map[string]func(names *ShownNames){
		"removal": func(names *ShownNames) { names.RemoveName(n, e) },
		"making":  func(names *ShownNames) { names.AddName(n, e) },
		"move":    func(names *ShownNames) { names.MoveName(other, n, e) },
	} {
		var names ShownNames
		change(&names)
		if _, ok := names.BeginStep(); !ok || names.CurrentStep() == nil {
			t.Fatalf("%s: no step", what)
		}
		names.MarkShown(n)
		if names.CurrentStep() != nil {
			t.Errorf("%s: the step goes on", what)
		}
		if _, more := names.BeginStep(); more && what != "move" {
			t.Errorf("%s: more is shown", what)
		}
		names.EndStep()
	}
}
