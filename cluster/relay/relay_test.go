package relay

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
)

func TestTenThousandHostsMakeShallowTree(t *testing.T) {
	const fanout = 16
	random := rand.New(rand.NewPCG(1, 2))
	followers, depth := map[string][]string{}, map[string]int{}
	for i := range 10_000 {
		self := strconv.Itoa(i)
		s := NewSearch(SearchOptions{Self: self, Leader: "a", Shuffle: random.Shuffle})
		s.Add([]string{"a", "b", "c", "d", "e", "f", "g"})
		host, _ := s.Next()
		for ; len(followers[host]) == fanout; host, _ = s.Next() {
			s.Add(followers[host])
		}
		followers[host], depth[self] = append(followers[host], self), depth[host]+1
		if host == "a" || host == "" || depth[self] > 4 {
			t.Fatalf("host %s follows %q at depth %d", self, host, depth[self])
		}
	}
}

func TestSearchAsksEachHostOnceAndFailedRelayLast(t *testing.T) {
	s := NewSearch(SearchOptions{Self: "self", Leader: "leader", LastRelay: "failed", Shuffle: func(int, func(i, j int)) {}})
	s.Add([]string{"second", "first", "leader", "failed"})
	var got []string
	for host, exists := s.Next(); exists; host, exists = s.Next() {
		got = append(got, host)
		s.Add([]string{"follower", "first", "self"})
	}
	if want := []string{"first", "follower", "second", "leader", "failed"}; !slices.Equal(got, want) {
		t.Errorf("asked %v, want %v", got, want)
	}
}

// TestWatch checks when and why a Watch tells a host to abandon its relay. The Watch has a timeout
// of 12 time units, and receives one message per unit from time 1 to 100.
func TestWatch(t *testing.T) {
	root, cutOff := Route{HasContact: true}.Extend("root"), Route{}.Extend("root")
	idle := func(uint64) Progress { return Progress{} }
	unanswered := func(now uint64) Progress { return Progress{Renewals: now / 10} }
	for _, c := range []struct {
		name     string
		route    Route
		progress func(now uint64) Progress
		want     error
		at       int64
	}{
		{"idle", root, idle, nil, 100},
		{"always a little behind", root, func(now uint64) Progress { return Progress{Committed: now, LeaderIndex: now + 5} }, nil, 100},
		{"each renewal twice", root, func(now uint64) Progress { return Progress{Renewals: now / 10, Leases: (now + 19) / 20} }, nil, 100},
		{"partitioned", cutOff, idle, ErrPartitioned, 6},
		{"partitioned further up", cutOff.Extend("x"), idle, ErrPartitioned, 12},
		{"behind", root, func(now uint64) Progress { return Progress{LeaderIndex: now / 50} }, ErrBehind, 62},
		{"slow", root, unanswered, ErrSlow, 30},
		{"slow further up", root.Extend("x"), unanswered, ErrSlow, 40},
		{"slow disks", root, func(now uint64) Progress { return Progress{Renewals: now / 10, IsDiskSlow: true} }, ErrSlow, 60},
		{"cycle", root.Extend("self").Extend("x"), idle, ErrRoute, 1},
		{"too deep", Route{Path: make([]string, maxDepth+1), HasContact: true}, idle, ErrRoute, 1},
	} {
		w := NewWatch(0, "self", 12, Progress{})
		var err error
		var now int64
		for err == nil && now < 100 {
			now++
			w.NoteMessage(now, c.route)
			err = w.Check(now, c.progress(uint64(now)))
		}
		if err != c.want || now != c.at {
			t.Errorf("%s: %v at %d, want %v at %d", c.name, err, now, c.want, c.at)
		}
		if err == nil && w.Check(now+12, c.progress(100)) != ErrUnresponsive {
			t.Errorf("%s: silence is not noticed", c.name)
		}
	}
}
