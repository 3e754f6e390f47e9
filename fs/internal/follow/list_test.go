package follow

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
)

func TestListKeepsMissingHoldersAfterAnOutage(t *testing.T) {
	const ttl = 10 * time.Second
	holder := func(token uint64) *item {
		return &item{value: []byte("a"), holder: lockd.MemberProcess{Host: "h", PID: 7, Token: token}, isLock: true}
	}
	registered := &item{value: []byte("a"), holder: lockd.MemberProcess{Host: "h", PID: 7, Token: 1}}
	const first, second, gone = "value name=m host=h pid=7 token=1 data=a\n", "value name=m host=h pid=7 token=2 data=a\n", "gone name=m\n"

	type step struct {
		seconds time.Duration
		event   string // "outage", "risk" or nothing
		item    *item
		want    string
	}
	for name, steps := range map[string][]step{
		"without an outage, it leaves at once": {{0, "", holder(1), first}, {1, "", holder(1), ""}, {2, "", nil, gone}, {3, "", nil, ""}},
		"it stays for one TTL":                 {{0, "", holder(1), first}, {5, "outage", nil, ""}, {14, "", nil, ""}, {15, "", nil, gone}},
		"its old token proves nothing":         {{0, "", holder(1), first}, {5, "outage", holder(1), ""}, {6, "", nil, ""}},
		"with a new token, it is back":         {{0, "", holder(1), first}, {5, "outage", holder(2), second}, {6, "", nil, gone}},
		"a further risk adds no time":          {{0, "", holder(1), first}, {5, "risk", nil, ""}, {12, "risk", nil, ""}, {15, "", nil, gone}},
		"a further outage does":                {{0, "", holder(1), first}, {5, "risk", nil, ""}, {12, "outage", nil, ""}, {21, "", nil, ""}},
		"a registered member is not kept":      {{0, "", registered, first}, {5, "outage", nil, gone}},
	} {
		l := list{entries: map[string]*entry{}}
		for _, s := range steps {
			now := s.seconds * time.Second
			if s.event != "" {
				l.expectAbsences(now+ttl, s.event == "outage")
			}
			if text, _ := l.update(nil, "m", s.item, now); string(text) != s.want {
				t.Errorf("%s: the lines at %v are %q, want %q", name, now, text, s.want)
			}
		}
		if want := len(l.entries) * len(first); l.bytes != want {
			t.Errorf("%s: the list counts %d bytes, want %d", name, l.bytes, want)
		}
	}
}
