package main

import (
	"log"
	"slices"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// In the workloads in this file, every waiting request may block another, so each one triggers a
// deadlock search.

// queueBehindReaders is a workload in which many readers hold a file, and an equal number of other
// processes wait for it. Another request waits for the file's directory. Finally, one reader
// creates a deadlock by waiting for a lock that the last waiting process holds.
func queueBehindReaders(c *cluster, size int) {
	host := c.open("host")
	dir := c.makeDirectories(host, 1)[0]
	file, other := c.makeFiles(host, dir, 1)[0], c.makeFiles(host, state.Root, 1)[0]
	c.report(host, locksPerReport, each(size, func(i int) *statepb.Reported { return newReaderReport(file, i+1, i+1) }))
	c.report(host, 1, []*statepb.Reported{newReport(state.ReportWait, dir, 1, 3*size), newReport(state.ReportHeld, other, 1, 2*size)})
	c.reportInBurst(host, each(size, func(i int) *statepb.Reported { return newReport(state.ReportWait, file, size+i+1, size+i+1) }))
	c.requireSuspicions(0)
	c.report(host, 1, []*statepb.Reported{newReport(state.ReportWait, other, 2, size)})
	c.requireSuspicions(1)
}

// heirsAboveTheirLocks is a workload in which many processes inherit the same locks on files in one
// directory. Each heir then waits for a lock on the directory itself. The last heir also holds an
// unrelated lock. Finally, another process that holds a file in the directory requests that
// unrelated lock, which creates a deadlock.
func heirsAboveTheirLocks(c *cluster, size int) {
	const parent, reader, firstHeir, locks = 1, 2, 3, 4
	host := c.open("host")
	dir := c.makeDirectories(host, 1)[0]
	files, other := c.makeFiles(host, dir, locks+1), c.makeFiles(host, state.Root, 1)[0]
	c.report(host, locks, each(locks, func(i int) *statepb.Reported { return newReport(state.ReportHeld, files[i], 1, parent) }))
	c.report(host, 1, []*statepb.Reported{newReport(state.ReportHeld, files[locks], 1, reader), newReport(state.ReportHeld, other, 1, firstHeir+size-1)})
	inherited := each(locks, func(i int) *statepb.ReportKey { return &statepb.ReportKey{Ino: files[i], Id: 1} })
	c.reportInBurst(host, each(size, func(i int) *statepb.Reported {
		w := newReport(state.ReportWait, dir, i+1, firstHeir+i)
		w.Holds = inherited
		return w
	}))
	c.requireSuspicions(0)
	c.report(host, 1, []*statepb.Reported{newReport(state.ReportWait, other, 2, reader)})
	c.requireSuspicions(1)
}

// queueAboveOwnLocks is a workload in which one process locks many files in a directory, and then
// queues an equal number of requests for the directory itself.
func queueAboveOwnLocks(c *cluster, size int) {
	host := c.open("host")
	files := c.makeFiles(host, state.Root, size)
	c.report(host, locksPerReport, each(size, func(i int) *statepb.Reported { return newReport(state.ReportHeld, files[i], i+1, 1) }))
	c.reportInBurst(host, each(size, func(i int) *statepb.Reported { return newReport(state.ReportWait, state.Root, i+1, 1) }))
	c.requireSuspicions(0)
}

// chainOfProcesses makes each of many processes wait for its neighbor's lock. One more waiter then
// forces a search along the whole chain.
func chainOfProcesses(c *cluster, size int) {
	host := c.open("host")
	files := c.makeFiles(host, state.Root, size+1)
	c.report(host, locksPerReport, each(size+1, func(i int) *statepb.Reported { return newReport(state.ReportHeld, files[i], 1, i+1) }))
	c.report(host, 1, []*statepb.Reported{newReport(state.ReportWait, state.Root, 1, 2*size)})
	c.reportInBurst(host, each(size, func(i int) *statepb.Reported { return newReport(state.ReportWait, files[i], 2, i+2) }))
	c.report(host, 1, []*statepb.Reported{newReport(state.ReportWait, files[size], 2, size+2)})
	c.requireSuspicions(0)
}

// reportInBurst reports all waits back to back, before the leader can continue any deferred search.
func (c *cluster) reportInBurst(session uint64, waits []*statepb.Reported) {
	var cmds []*statepb.Command
	for part := range slices.Chunk(waits, waitsPerReport) {
		cmds = append(cmds, &statepb.Command{Op: &statepb.Command_Report{Report: &statepb.Report{Set: part}}})
	}
	c.send(session, cmds...)
}

func (c *cluster) requireSuspicions(count int) {
	if got := len(c.state.View().Suspicions()); got != count {
		log.Fatalf("%d suspicions, want %d", got, count)
	}
}
