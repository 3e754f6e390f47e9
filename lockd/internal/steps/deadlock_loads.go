package main

import (
	"log"
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// In the workloads in this file, every waiting request is part of a deadlock.

// crowdInDeadlock is a workload in which many readers of a file all request a lock on its
// directory. They deadlock, because each is blocked by the others' intents. Two processes of a
// different user deadlock at the same time. The deadlocks are then broken until each user has only
// one waiter left.
func crowdInDeadlock(c *cluster, size int) {
	host := c.open("host")
	dir := c.makeDirectories(host, 1)[0]
	file, others := c.makeFiles(host, dir, 1)[0], c.makeFiles(host, state.Root, 2)
	c.report(host, locksPerReport, each(size, func(i int) *statepb.Reported { return newReaderReport(file, i+1, i+1) }))
	c.reportDeadlocks(host, each(size, func(i int) *statepb.Reported { return newReport(state.ReportWait, dir, i+1, i+1) }))
	before := len(c.state.View().Suspicions())
	for i := range others {
		wait := newReport(state.ReportWait, others[1-i], 2, size+i+1)
		wait.Uid = 7
		c.report(host, 2, []*statepb.Reported{newReport(state.ReportHeld, others[i], 1, size+i+1), wait})
	}
	c.requireSuspicions(before + 1)
	c.breakDeadlocks(host)
	if left := c.countWaits(dir); left != 1 {
		log.Fatalf("%d waits are left, want 1", left)
	}
}

// crowdsInRing returns a workload in which the given number of files form a ring. The readers of
// each file wait for the next file.
func crowdsInRing(count int) func(*cluster, int) {
	return func(c *cluster, size int) {
		host := c.open("host")
		files := c.makeFiles(host, state.Root, count)
		crowdOf := func(i int) int { return i * count / size }
		c.report(host, locksPerReport, each(size, func(i int) *statepb.Reported { return newReaderReport(files[crowdOf(i)], i+1, i+1) }))
		c.reportDeadlocks(host, each(size, func(i int) *statepb.Reported {
			return newReport(state.ReportWait, files[(crowdOf(i)+1)%count], size+i+1, i+1)
		}))
		c.breakDeadlocks(host)
		if !slices.ContainsFunc(files, func(ino uint64) bool { return c.countWaits(ino) == 0 }) {
			log.Fatal("a deadlock is left")
		}
	}
}

// ringOfProcesses is a workload with a single wait cycle through many processes.
func ringOfProcesses(c *cluster, size int) { crowdsInRing(size)(c, size) }

// familiesInDeadlock is a workload in which many processes lock files in one directory, and have
// children that inherit those locks. Each child then waits for a lock on the directory itself.
func familiesInDeadlock(c *cluster, size int) {
	const children, locks = 20, 16
	host := c.open("host")
	dir := c.makeDirectories(host, 1)[0]
	families := size / children
	files := c.makeFiles(host, dir, families*locks)
	c.report(host, locksPerReport, each(len(files), func(i int) *statepb.Reported { return newReaderReport(files[i], 1, size+i/locks+1) }))
	c.reportDeadlocks(host, each(size, func(i int) *statepb.Reported {
		w := newReport(state.ReportWait, dir, i+1, i+1)
		w.Holds = each(locks, func(j int) *statepb.ReportKey { return &statepb.ReportKey{Ino: files[i/children*locks+j], Id: 1} })
		return w
	}))
	c.breakDeadlocks(host)
	if left := c.countWaits(dir); left != children {
		log.Fatalf("%d waits are left, want those of one family", left)
	}
}

// reportDeadlocks sends reports of waits that are deadlocked. It denies a few of the resulting
// suspicions, as a host would if other threads could still release the locks.
func (c *cluster) reportDeadlocks(host uint64, waits []*statepb.Reported) {
	const first = 16
	c.reportInBurst(host, waits[:first])
	c.denyFewSuspicions(host)
	c.reportInBurst(host, waits[first:])
	c.denyFewSuspicions(host)
}

// breakDeadlocks confirms each suspected deadlock, which makes the state choose a victim. It
// repeats this until no suspicions are left.
func (c *cluster) breakDeadlocks(host uint64) {
	const answersAtOnce = 64
	c.expected = state.NotFound // breaking one deadlock may resolve several suspicions
	for len(c.state.View().Suspicions()) > 0 {
		for part := range slices.Chunk(c.state.View().Suspicions(), answersAtOnce) {
			c.replyToSuspicions(host, part, true)
			c.denyFewSuspicions(host)
		}
	}
}

// denyFewSuspicions replies "not a deadlock" to new suspicions. Each denial can produce further
// suspicions, so the function loops. Like a real host, it stops when none is new or when too many
// have piled up (see View.HasManySuspicions).
func (c *cluster) denyFewSuspicions(host uint64) {
	for !c.state.View().HasManySuspicions(0) {
		list := slices.DeleteFunc(slices.Clone(c.state.View().Suspicions()), func(x *state.Suspicion) bool { return len(x.Replies) > 0 })
		if len(list) == 0 {
			return
		}
		c.replyToSuspicions(host, list, false)
	}
}

func (c *cluster) replyToSuspicions(host uint64, list []*state.Suspicion, isStuck bool) {
	c.send(host, each(len(list), func(i int) *statepb.Command {
		op := &statepb.Confirm{Suspicion: list[i].ID, Round: list[i].Round, Stuck: isStuck}
		return &statepb.Command{Op: &statepb.Command_Confirm{Confirm: op}}
	})...)
}

func (c *cluster) countWaits(ino uint64) (count int) {
	for r := range c.state.View().Reports(ino) {
		if r.IsWait() {
			count++
		}
	}
	return count
}

func newReaderReport(ino uint64, id, pid int) *statepb.Reported {
	r := newReport(state.ReportHeld, ino, id, pid)
	r.Mode = uint32(queue.PR)
	return r
}
