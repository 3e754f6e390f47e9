package search

import (
	"slices"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd/fencetable"
)

func TestMatchTellsHoldersFromOthers(t *testing.T) {
	const closed, waiting = fencetable.OpenerClosed, fencetable.Waiting
	type starts = map[uint32]time.Duration
	for name, c := range map[string]struct {
		files     []openFile
		processes []starts
		want      []int
	}{
		"a holder and a waiter": {
			[]openFile{{opened: 10, opener: 1}, {opened: 20, opener: 2, requester: 2, flags: waiting}},
			[]starts{{2: 15}, {1: 5, 3: 30}}, []int{1, 0},
		},
		"a script has left its lock to a worker, and waits for it again": {
			[]openFile{{opened: 10, opener: 1, flags: closed}, {opened: 20, opener: 1, flags: closed}},
			[]starts{{1: 5}, {2: 15}}, []int{1, 0},
		},
		"both openers have exited": {
			[]openFile{{opened: 10, flags: closed}, {opened: 20, flags: closed}},
			[]starts{{4: 21}, {3: 11}}, []int{1, 0},
		},
		"the holder has exited, and a reader has left a child": {
			[]openFile{{opened: 10}, {opened: 20, flags: closed}},
			[]starts{{4: 21}}, []int{unmatched, 0},
		},
		"a waiter has given up, and the holder has left a child": {
			[]openFile{{opened: 10, flags: closed}, {opened: 20, flags: waiting}},
			[]starts{{4: 21}}, []int{0, unmatched},
		},
		"a reader has left a child while the holder, which has exited, had the lock": {
			[]openFile{{opened: 10, flags: closed, heirs: []uint32{4}}, {opened: 20}},
			[]starts{{4: 30}}, []int{0, unmatched},
		},
		"both have left children, in the opposite order": {
			[]openFile{{opened: 10, flags: closed, heirs: []uint32{3}}, {opened: 20, flags: closed, heirs: []uint32{4}}},
			[]starts{{3: 30}, {4: 40}}, []int{0, 1},
		},
		"no heirs are known, but one file was closed before the younger child started": {
			[]openFile{{opened: 1e9, closed: 3e9, flags: closed}, {opened: 2e9, closed: 4e9, flags: closed}},
			[]starts{{3: 3e9}, {4: 4e9}}, []int{0, 1},
		},
		"the daemon has seen no close, but the process groups differ": {
			[]openFile{{opened: 10, group: 103}, {opened: 20, group: 104}},
			[]starts{{3: 30}}, []int{0, unmatched},
		},
		"a reader's heir has opened the file again, and left only that to a child": {
			[]openFile{{opened: 10, flags: closed, heirs: []uint32{2}}, {opened: 20, opener: 2, requester: 2, flags: closed, heirs: []uint32{3}}},
			[]starts{{2: 15, 3: 30}, {3: 30}}, []int{0, 1},
		},
		"an older process cannot have inherited the lock": {
			[]openFile{{opened: 10, flags: closed}}, []starts{{4: 5}}, []int{unmatched},
		},
	} {
		var candidates []candidate
		for _, p := range c.processes {
			next := candidate{access: fencetable.Readable, startedBy: p}
			for pid := range p {
				next.groups = append(next.groups, 100+pid)
			}
			candidates = append(candidates, next)
		}
		if got := match(c.files, candidates); !slices.Equal(got, c.want) {
			t.Errorf("%s: match = %v, want %v", name, got, c.want)
		}
	}
}
