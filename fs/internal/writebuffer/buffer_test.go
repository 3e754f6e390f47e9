package writebuffer

import (
	"bytes"
	"strings"
	"syscall"
	"testing"

	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/tests/support/property"
)

var (
	testLimit = Limit{Size: 16, Errno: syscall.EFBIG}
	oldValue  = Version{Value: []byte("old"), Generation: 7}
)

const (
	parent = 1 // lock owner IDs
	child  = 2
)

func editBy(owner uint64) Edit {
	return Edit{Writer: Writer{Owner: owner}, Current: oldValue, Limit: testLimit}
}

// events are what can happen to a buffer, by name.
var events = map[string]func(*Buffer){
	"truncate":    func(b *Buffer) { b.Truncate(oldValue, true) },
	"write":       func(b *Buffer) { _ = b.Write(editBy(parent), []byte("x"), 0) },
	"child-write": func(b *Buffer) { _ = b.Append(editBy(child), []byte("x")) },
	"append":      func(b *Buffer) { _ = b.Append(editBy(parent), []byte("y")) },
	"append-much": func(b *Buffer) { _ = b.Append(editBy(parent), make([]byte, testLimit.Size)) },
	"overflow":    func(b *Buffer) { _ = b.Write(editBy(parent), []byte("x"), 16) },
	"resize-0":    func(b *Buffer) { _ = b.Resize(editBy(parent), 0) },
	"resize-1":    func(b *Buffer) { _ = b.Resize(editBy(parent), 1) },
	"kill":        func(b *Buffer) { b.Kill(parent, true) },
	"child-kill":  func(b *Buffer) { b.Kill(child, false) },
	"release":     func(b *Buffer) { b.Release() },
	"commit":      (*Buffer).NoteCommit,
	"supersede":   (*Buffer).Supersede,
	"child-leave": func(b *Buffer) { b.Leave(child) },
	"helper-kill": func(b *Buffer) { b.KillHelper(child) },
	"end":         func(b *Buffer) { b.EndCommand(parent) },
	"refuse-rest": (*Buffer).RefuseRest,
	"close": func(b *Buffer) {
		b.Close(parent, false)
		_ = b.FinishClose(parent)
	},
}

// TestTransitions also hands the buffer over after each event, as a reload would.
func TestTransitions(t *testing.T) {
	for _, test := range []struct {
		events   string
		state    State
		isMarked bool
	}{
		{"truncate close release", Truncated, false},
		{"truncate release", Discarded, true},
		{"truncate close child-kill release", Discarded, true},
		{"truncate child-kill close release", Truncated, false},
		{"truncate kill write", Discarded, true},
		{"write commit kill", None, true},
		{"write child-kill", Dirty, false},
		{"truncate child-leave release", Truncated, false},
		{"truncate child-write child-leave child-kill", Dirty, false},
		{"refuse-rest write", Discarded, false},
		{"refuse-rest resize-0", Dirty, false},
		{"write child-write child-kill", Dirty, false},
		{"write child-write child-kill write commit", None, true},
		{"write child-write child-kill resize-0 commit", None, false},
		{"truncate close helper-kill release", Truncated, false},
		{"truncate child-write helper-kill end commit", None, true},
		{"truncate child-write end commit", None, false},
		{"truncate child-write end commit child-kill", None, true},
		{"truncate child-write end commit helper-kill", None, true},
		{"truncate child-write end commit child-leave child-kill", None, false},
		{"truncate write end commit child-kill", None, false},
		{"overflow child-write child-kill", Discarded, false},
		{"overflow write", Failed, false},
		{"write overflow commit", Failed, true},
		{"overflow close resize-1", Discarded, false},
		{"overflow close resize-0", Dirty, false},
		{"overflow resize-0", Dirty, false},
		{"truncate supersede", Discarded, false},
		{"write supersede write", Discarded, false},
		{"child-write child-kill", Discarded, true},
		{"child-write child-kill append", Dirty, true},
		{"child-write child-kill write", Discarded, true},
		{"append child-kill", Dirty, false},
		{"truncate child-write child-kill append", Discarded, true},
		{"append-much append", Failed, false},
		{"append append-much close append", Dirty, true},
		{"append supersede append", Dirty, false},
		{"child-write kill", Discarded, true},
		{"child-write append kill child-write", Discarded, true},
	} {
		var b Buffer
		isMarked := false
		for name := range strings.FieldsSeq(test.events) {
			events[name](&b)
			isMarked = b.TakeMark() || isMarked
			b = Import(b.Export())
		}
		if b.State() != test.state || isMarked != test.isMarked {
			t.Errorf("%s: state %d, marked %v; want %d, %v", test.events, b.State(), isMarked, test.state, test.isMarked)
		}
	}
}

func TestKillDropsOnlyItsOwnAppends(t *testing.T) {
	var b Buffer
	for name := range strings.FieldsSeq("append child-write append child-write child-kill append") {
		events[name](&b)
		b = Import(b.Export())
	}
	if value, _ := b.Value(); string(value) != "oldyyy" {
		t.Errorf("value = %q, want %q", value, "oldyyy")
	}
}

func TestRefusalDropsOnlyItsOwnAppends(t *testing.T) {
	var b Buffer
	for name := range strings.FieldsSeq("append child-write append-much append child-write") {
		events[name](&b)
		b = Import(b.Export())
	}
	if value, _ := b.Value(); string(value) != "oldxx" {
		t.Errorf("value = %q, want %q", value, "oldxx")
	}

	b.NoteCommit()
	if errno := b.FinishClose(parent); errno != testLimit.Errno {
		t.Errorf("close by the refused process = %v, want %v", errno, testLimit.Errno)
	}
	if errno := b.Append(editBy(parent), []byte("y")); errno != 0 {
		t.Errorf("its append after the close = %v, want success", errno)
	}
}

func TestAnyCloseCommitsMappedWrites(t *testing.T) {
	var b Buffer
	events["write"](&b)
	if b.Close(child, false) {
		t.Error("a close commits the writes of another process")
	}
	mapping := Edit{Writer: Writer{IsMapping: true}, Current: oldValue, Limit: testLimit}
	errno := b.Write(mapping, []byte("new page"), 0)
	if value, _ := b.Value(); errno != 0 || string(value) != "new" {
		t.Errorf("write of a page = %v with value %q, want success and the same length as before", errno, value)
	}
	if !b.Close(child, false) {
		t.Error("a close does not commit a mapped write, which any process may have made")
	}
}

// TestBufferMatchesFileModel compares Write and Resize with a model of a POSIX file.
func TestBufferMatchesFileModel(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		old := rapid.SliceOfN(rapid.Byte(), 0, testLimit.Size).Draw(t, "old")
		kept := bytes.Clone(old)
		var file [16]byte
		size := copy(file[:], old)
		var d Buffer
		edit := Edit{Current: Version{old, 1}, Limit: testLimit}
		for range rapid.IntRange(0, 8).Draw(t, "steps") {
			if rapid.Bool().Draw(t, "resize") {
				n := rapid.IntRange(0, testLimit.Size).Draw(t, "size")
				clear(file[min(n, size):])
				size = n
				if errno := d.Resize(edit, uint64(n)); errno != 0 {
					t.Fatalf("Resize = %v, want success", errno)
				}
			} else {
				atEnd := rapid.Bool().Draw(t, "append")
				off := rapid.IntRange(0, testLimit.Size).Draw(t, "off")
				at := off
				if atEnd {
					at = size
				}
				p := rapid.SliceOfN(rapid.Byte(), 1, testLimit.Size).Draw(t, "p")
				p = p[:min(len(p), testLimit.Size-at)]
				if len(p) == 0 {
					continue
				}
				copy(file[at:], p)
				size = max(size, at+len(p))
				var errno syscall.Errno
				if atEnd {
					errno = d.Append(edit, p)
				} else {
					errno = d.Write(edit, p, uint64(off))
				}
				if errno != 0 {
					t.Fatalf("Write = %v, want success", errno)
				}
			}
			if got, _ := d.Value(); !bytes.Equal(got, file[:size]) {
				t.Fatalf("value %q, want %q", got, file[:size])
			}
			if !bytes.Equal(old, kept) {
				t.Fatal("the committed value was written to")
			}
		}
	})
}
