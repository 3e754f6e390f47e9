package handoverfields

import (
	"reflect"
	"strings"
	"testing"
)

type (
	daemon struct {
		Locks map[int]*lock
		Cache []byte
	}
	lock    struct{ Mode int }
	message struct{ Modes []int }
)

const completeList = `
# A comment: it is ignored.
handoverfields.daemon
	Locks: see its type
	Cache: not needed: it fills again
handoverfields.lock
	Mode: handed over in handoverfields.message.Modes
`

func TestEachMistakeInTheListIsReported(t *testing.T) {
	types := Types{
		State:    []reflect.Type{reflect.TypeFor[daemon]()},
		Handover: []reflect.Type{reflect.TypeFor[message]()},
	}
	if problems := findProblems(completeList, types); len(problems) > 0 {
		t.Errorf("problems in a complete list = %q, want none", problems)
	}
	for _, c := range []struct{ old, new, want string }{
		{"Cache:", "#", "daemon.Cache is not listed"},
		{"Mode:", "#", "lock.Mode is not listed"},
		{"Cache:", "Cache, size:", "daemon.size is listed, but"},
		{"Cache:", "Cache, Cache:", "daemon.Cache is listed twice"},
		{"message.Modes", "message.Flags", "not part of the handover"},
		{" it fills again", "", "invalid verdict"},
		{"not needed: it fills again", "see its type", "invalid verdict"},
	} {
		problems := findProblems(strings.Replace(completeList, c.old, c.new, 1), types)
		if len(problems) != 1 || !strings.Contains(problems[0], c.want) {
			t.Errorf("problems with %q in place of %q = %q, want one with %q", c.new, c.old, problems, c.want)
		}
	}
}
