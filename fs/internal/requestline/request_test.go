package requestline

import (
	"bytes"
	"reflect"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lockfs/lockfs/fs/internal/alias"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/queue"
)

var wellFormed = map[string]Request{
	`lock tag=1 dir=2 name=a\040b ex,create,wait=5s`: {
		Verb: Lock, Tag: 1, Dir: 2, Name: "a b",
		Alias: alias.Alias{Kind: alias.Lock, Mode: queue.EX, Create: true, Wait: 5 * time.Second, Flags: ioc.Async},
	},
	"convert pr,ttl=forever id=3 tag=1": {
		Verb: Convert, Tag: 1, ID: 3,
		Alias: alias.Alias{Kind: alias.Convert, Mode: queue.PR, TTL: ioc.Forever, Conversion: 3},
	},
	`set tag=1 id=3 data=a=\012\134` + "\xff": {Verb: Set, Tag: 1, ID: 3, Data: []byte("a=\n\\\xff")},
	"set tag=1 id=3 data=":                    {Verb: Set, Tag: 1, ID: 3, Data: []byte{}},
	"get tag=1 id=3":                          {Verb: Get, Tag: 1, ID: 3},
	"cancel tag=1":                            {Verb: Cancel, Tag: 1},
	"release tag=1 invalid=1":                 {Verb: Release, Tag: 1, MarksValue: true},
	"detach dir=2":                            {Verb: Detach, Dir: 2},
	"thread":                                  {Verb: Thread},
}

var malformed = []string{
	"", "unlock tag=1", "release", "release tag=0", "release tag=-1", "release tag=1 ", "release  tag=1", "release tag=1 tag=2",
	"release tag=1 invalid=0", "release tag=1 id=2", "release tag=1 ex", "release tag=1\r", "get tag=1 id=4294967296",
	`set tag=1 id=1 data=\400`, `set tag=1 id=1 data=\01`, `set tag=1 id=1 data=\+12`, "set tag=1 id=1 data=a b", "set tag=1 id=1",
	"lock tag=1 dir=1 name=a", "lock tag=1 dir=1 name= ex", "lock tag=1 dir=1 name=.. ex", `lock tag=1 dir=1 name=a\057b ex`,
	`lock tag=1 dir=1 name=a\000 ex`, "lock tag=1 dir=1 name=a events", "lock tag=1 dir=1 name=a nl,status",
	"lock tag=1 dir=1 name=a ex,persistent", "lock tag=1 dir=1 name=a ex,adopt", "lock tag=1 dir=1 name=a pw,held",
	"lock tag=1 dir=1 name=a ex,feed=2", "lock tag=1 dir=1 name=a nl,ephemeral=keys", "lock tag=1 dir=1 name=a nl,slots=2",
	"lock tag=1 dir=1 name=a nl,dir=2", "lock tag=1 dir=1 name=a ex,convert=1", "lock tag=1 dir=1 name=a ex,key",
	"convert tag=1 id=1 nl,cancel", "convert tag=1 id=1 ex,create", "convert tag=1 id=1 ex,convert=2",
}

func TestParse(t *testing.T) {
	for line, want := range wellFormed {
		if got, errno := Parse([]byte(line)); errno != 0 || !reflect.DeepEqual(got, want) {
			t.Errorf("Parse(%q) = %+v, %v; want %+v", line, got, errno, want)
		}
	}
	for _, line := range malformed {
		if got, errno := Parse([]byte(line)); errno != syscall.EINVAL {
			t.Errorf("Parse(%q) = %+v, %v; want EINVAL", line, got, errno)
		}
	}
}

func TestMalformedRequestKeepsItsTag(t *testing.T) {
	r, _ := Parse([]byte(`set data=\x tag=7 id=8`))
	if r.Verb != Set || r.Tag != 7 || r.ID != 8 {
		t.Errorf("got %+v, want a Set with the tag 7 and the ID 8", r)
	}
}

// FuzzParse checks that an accepted lock is one that an alias could ask for in the same words.
func FuzzParse(f *testing.F) {
	for line := range wellFormed {
		f.Add(line)
	}
	for _, line := range malformed {
		f.Add(line)
	}
	f.Fuzz(func(t *testing.T, line string) {
		r, errno := Parse([]byte(line))
		if errno != 0 || r.Verb != Lock {
			return
		}
		if r.Tag == 0 || r.Dir == 0 || r.Name == "" || strings.ContainsAny(r.Name, "/\x00") {
			t.Fatalf("Parse(%q) accepted %+v", line, r)
		}
		for word := range strings.SplitSeq(line, " ") {
			if _, a, errno := alias.Parse("x@" + word + ",async,feed=1,tag=1"); errno == 0 {
				a.FeedID, a.Tag = 0, 0
				if a == r.Alias {
					return
				}
			}
		}
		t.Fatalf("Parse(%q) gave the options %+v, which no alias with those words has", line, r.Alias)
	})
}

// FuzzSplitter checks that the lines do not depend on where the writes end, and that a line which is
// too long keeps only whole fields.
func FuzzSplitter(f *testing.F) {
	f.Add([]byte("thread\n\nrelease tag=1\nrest"), uint8(3))
	f.Add([]byte("set id=1 "+strings.Repeat("x", 113)+" tag=1234 data="+strings.Repeat("y", 300)+"\nthread\n"), uint8(50))
	f.Fuzz(func(t *testing.T, text []byte, writeSize uint8) {
		const limit = 200
		admit := func(size int) syscall.Errno {
			if size > limit {
				return syscall.EFBIG
			}
			return 0
		}
		want := bytes.Split(text, []byte("\n"))
		var s Splitter
		for len(text) > 0 {
			size := min(len(text), int(writeSize)+1)
			line, rest, isComplete := s.Next(text[:size], admit)
			text = text[size-len(rest):]
			if len(s.Start) > limit {
				t.Fatalf("the splitter keeps %d bytes", len(s.Start))
			}
			if !isComplete {
				continue
			}

			isRight := bytes.Equal(line.Text, want[0])
			if line.Refusal != 0 {
				hasWholeFields := len(line.Text) == 0 || want[0][len(line.Text)] == ' '
				isRight = len(want[0]) > limit && bytes.HasPrefix(want[0], line.Text) && hasWholeFields
			}
			if !isRight {
				t.Fatalf("line = %q with the refusal %d, want %q", line.Text, line.Refusal, want[0])
			}
			want = want[1:]
		}
		if len(want) != 1 {
			t.Fatalf("the lines %q are missing", want[:len(want)-1])
		}
	})
}
