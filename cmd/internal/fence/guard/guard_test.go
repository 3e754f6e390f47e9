package guard

import (
	"testing"
	"time"
)

func TestKillStartsEarlierWithManyProcesses(t *testing.T) {
	h := &holder{lease: &Lease{End: time.Minute, TTL: 10 * time.Second}}
	for processes, want := range map[int]time.Duration{1: 252 * time.Millisecond, 400: 1050 * time.Millisecond, 5000: 1250 * time.Millisecond} {
		g := &guard{targets: map[targetKey]*target{}}
		for pid := range processes {
			g.targets[targetKey{pid: pid}] = nil
		}
		if lead := h.lease.End - g.killTime(h.groupKey()); lead != want {
			t.Errorf("with %d processes the kill starts %v before the lease expires, want %v", processes, lead, want)
		}
	}
}
