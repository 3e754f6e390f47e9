package table

import (
	"testing"

	"github.com/lockfs/lockfs/lockd/queue"
)

func TestUsersShareTheLimitsAndRootKeepsAReserve(t *testing.T) {
	w := newWorld(t)
	for _, line := range []string{"host h1", "auto on", "touch x"} {
		w.runLine(line)
	}
	table := w.host("h1").table
	table.cfg.MaxLocks, table.cfg.MaxUserLocks, table.cfg.MaxWaiters, table.cfg.MaxUserWaiters = 40, 25, 20, 12
	// No command is applied, so all requests wait. fill returns how many the table accepts from a
	// user.
	fill := func(uid uint32) int {
		before := table.Len()
		for range 50 {
			table.Request(&Lock{Ino: w.ino("x"), UID: uid}, queue.PR, 0, OwnLocks{})
		}
		return table.Len() - before
	}
	expect := func(limit string, want [3]int) {
		if got := [3]int{fill(1), fill(2), fill(0)}; got != want {
			t.Errorf("up to the limit of %s the users 1, 2 and root get %v more, want %v", limit, got, want)
		}
	}
	expect("waiters", [3]int{12, 7, 1})
	table.cfg.MaxWaiters, table.cfg.MaxUserWaiters = 100, 0
	expect("locks", [3]int{13, 5, 2})
	if err := table.Check(); err != nil {
		t.Error(err)
	}
}
