package sequencer

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/lockd/queue"
)

func TestSequencer(t *testing.T) {
	for _, s := range []Sequencer{
		{queue.EX, 1 << 60, "/db/orders"},
		{queue.NL, 0, "/"},
		{queue.PR, 7, "/a b/c\\d/\n:\xff"},
	} {
		text := s.String()
		if strings.ContainsAny(text, " \n") {
			t.Errorf("%q is not one word", text)
		}
		if got, ok := Parse(" " + text + "\r\n"); !ok || got != s {
			t.Errorf("%q: got %+v, %v, want %+v", text, got, ok, s)
		}
	}
}

func TestSequencerMalformed(t *testing.T) {
	for _, text := range []string{
		"", "lockfs1", "lockfs1:EX:1", "lockfs1:EX:1:", "lockfs1:EX:1:db", "lockfs2:EX:1:/db", "lockfs1:XX:1:/db",
		"lockfs1:EX:-1:/db", "lockfs1:EX:99999999999999999999:/db", `lockfs1:EX:1:/d\0`, `lockfs1:EX:1:/d\999`, `lockfs1:EX:1:/d\`,
	} {
		if s, ok := Parse(text); ok {
			t.Errorf("Parse(%q) = %+v, want failure", text, s)
		}
	}
}

func FuzzSequencer(f *testing.F) {
	f.Add("lockfs1:EX:12:/db/orders")
	f.Fuzz(func(t *testing.T, text string) {
		s, ok := Parse(text)
		if !ok {
			return
		}
		if again, ok := Parse(s.String()); !ok || again != s {
			t.Errorf("%q does not round-trip: %+v became %+v, %v", text, s, again, ok)
		}
	})
}
