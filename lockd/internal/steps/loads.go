package main

import (
	"fmt"
	"log"
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// load is a workload that fills the state and then empties it.
type load struct {
	run       func(c *cluster, size int)
	limit     int // the largest size that the default limits allow
	shortSize int // the size used unless LOCKFS_LIMITS is set; 0: defaultShortSize
}

var loads = map[string]load{
	"waits-of-one-process":  {run: waitsOfOneProcess, limit: 1 << 16},
	"waits-for-directory":   {run: waitsForDirectory, limit: 1 << 16},
	"queue-behind-readers":  {run: queueBehindReaders, limit: 1<<16 - 2},
	"queue-above-own-locks": {run: queueAboveOwnLocks, limit: 1 << 16},
	"heirs-above-locks":     {run: heirsAboveTheirLocks, limit: 1 << 14, shortSize: 3000},
	"crowd-in-deadlock":     {run: crowdInDeadlock, limit: 1 << 14},
	"crowds-in-a-ring":      {run: crowdsInRing(3), limit: 1 << 14},
	"ring-of-processes":     {run: ringOfProcesses, limit: 1 << 12, shortSize: 2000},
	"families-in-deadlock":  {run: familiesInDeadlock, limit: 16_000, shortSize: 4000},
	"chain-of-processes":    {run: chainOfProcesses, limit: 1<<16 - 2},
	"session-with-locks":    {run: sessionWithLocks, limit: 1<<20 - 2},
	"persistent-locks":      {run: persistentLocks, limit: 1<<20 - 2},
	"ranges-of-many-files":  {run: rangesOfManyFiles, limit: 1<<15 - 2},
	"ranges-of-one-file":    {run: rangesOfOneFile, limit: 2046},
	"crowd-for-one-range":   {run: crowdForOneRange, limit: 4092},
	"moves":                 {run: moves, limit: 1<<20 - 4},
	"semaphores":            {run: semaphores, limit: 1<<19 - 2},
	"hosts":                 {run: hosts, limit: 1 << 14, shortSize: 1000},
	"hosts-in-a-queue":      {run: hostsInQueue, limit: 1 << 14, shortSize: 1000},
	"table-with-owners":     {run: tableWithOwners, limit: 60_000, shortSize: 2000},
	"table-with-tally":      {run: tableWithProcessIndex, limit: 60_000, shortSize: 2000},
	"table-with-moves":      {run: tableWithMoves, limit: 60_000, shortSize: 2000},
	"table-with-conversion": {run: tableWithConversion, limit: 60_000, shortSize: 2000},
	"table-with-own-wait":   {run: tableWithOwnWait, limit: 60_000, shortSize: 2000},
	"table-with-null-locks": {run: tableWithNullLocks, limit: 60_000, shortSize: 2000},
	"table-with-retreats":   {run: tableWithRetreats, limit: 30_000, shortSize: 2000},
	"table-with-one-writer": {run: tableWithOneWriter, limit: 30_000, shortSize: 2000},
	"table-with-converters": {run: tableWithConverters, limit: 60_000, shortSize: 2000},
	"table-with-upgrades":   {run: tableWithUpgrades, limit: 30_000, shortSize: 1000},
	"table-with-busy-owner": {run: tableWithBusyOwner, limit: 60_000, shortSize: 2000},
	"table-with-busy-dir":   {run: tableWithBusyDirectory, limit: 60_000, shortSize: 2000},
	"table-with-impatience": {run: tableWithImpatientWriter, limit: 200_000, shortSize: 11_000},
	"table-with-null-crowd": {run: tableWithNullReaders, limit: 60_000, shortSize: 2000},
	"table-with-tries":      {run: tableWithTryLocks, limit: 60_000, shortSize: 2000},
	"table-with-leaving":    {run: tableWithPendingOrphans, limit: 60_000, shortSize: 2000},
}

// These constants say how many reports of each kind a host puts into one command.
const (
	waitsPerReport       = 64
	locksPerReport       = 256
	withdrawalsPerReport = 1024
)

// waitsOfOneProcess is a workload in which one process queues many requests for a file and then
// exits. Another host is waiting for the same file.
func waitsOfOneProcess(c *cluster, size int) {
	holder := c.open("holder")
	waiter := c.open("waiter")
	other := c.open("other")
	file := c.makeFiles(holder, state.Root, 1)[0]
	c.report(holder, 1, []*statepb.Reported{newReport(state.ReportHeld, file, 1, 1)})
	c.send(other, acquire(file, queue.EX))
	c.report(other, 1, []*statepb.Reported{newReport(state.ReportWait, file, 1, 1)})
	c.send(waiter, acquire(file, queue.EX))
	waits := each(size, func(i int) *statepb.Reported { return newReport(state.ReportWait, file, i+1, 1) })
	c.report(waiter, waitsPerReport, waits)
	c.withdraw(waiter, waits)
}

// waitsForDirectory is a workload in which many processes wait for a file below a locked directory.
// Their host's session then expires.
func waitsForDirectory(c *cluster, size int) {
	host := c.open("host")
	file := c.makeFiles(host, state.Root, 1)[0]
	c.report(host, 1, []*statepb.Reported{newReport(state.ReportHeld, state.Root, 1, 1)})
	c.report(host, waitsPerReport, each(size, func(i int) *statepb.Reported {
		w := newReport(state.ReportWait, file, i+2, i+2)
		w.At = state.Root
		return w
	}))
	c.expire(host)
}

// sessionWithLocks is a workload that expires a session with many reported locks. Each lock has a
// lock delay, which the workload then lets run out.
func sessionWithLocks(c *cluster, size int) {
	host := c.open("host")
	files := c.makeFiles(host, state.Root, size)
	c.send(host, each(size, func(i int) *statepb.Command {
		op := &statepb.SetXattr{Ino: files[i], Name: []byte(state.XattrLockDelay), Value: []byte("1")}
		return &statepb.Command{Op: &statepb.Command_SetXattr{SetXattr: op}}
	})...)
	c.report(host, locksPerReport, each(size, func(i int) *statepb.Reported { return newReport(state.ReportHeld, files[i], i+1, 1) }))
	c.expire(host)
	for range 3 {
		c.send(0, c.renewal())
		c.now += int64(time.Second)
	}
	c.requireNoLocks()
}

// persistentLocks is a workload in which a session with many persistent locks expires. Another host
// then revokes the resulting orphans.
func persistentLocks(c *cluster, size int) {
	host, other := c.open("host"), c.open("other")
	files := c.makeFiles(host, state.Root, size)
	c.send(host, each(size, func(i int) *statepb.Command {
		op := &statepb.Persist{Ino: files[i], Id: uint32(i + 1), Mode: uint32(queue.EX), Holder: &statepb.Holder{Pid: 1}}
		return &statepb.Command{Op: &statepb.Command_Persist{Persist: op}}
	})...)
	c.report(host, locksPerReport, each(size, func(i int) *statepb.Reported { return newReport(state.ReportHeld, files[i], i+1, 1) }))
	c.expire(host)
	orphans := slices.Collect(c.state.View().AllPersistentLocks())
	c.send(other, each(size, func(i int) *statepb.Command {
		op := &statepb.RevokeOrphanLock{Ino: orphans[i].Ino, OrphanId: orphans[i].ID}
		return &statepb.Command{Op: &statepb.Command_RevokeOrphanLock{RevokeOrphanLock: op}}
	})...)
	c.requireNoLocks()
}

// rangesOfManyFiles is a workload in which one host has a byte-range lock and a waiter on each of
// many files. That host's session then expires.
func rangesOfManyFiles(c *cluster, size int) {
	host := c.open("host")
	files := c.makeFiles(host, state.Root, size)
	c.send(host, each(size, func(i int) *statepb.Command { return lockRange(files[i], 1, 0) })...)
	c.send(host, each(size, func(i int) *statepb.Command { return lockRange(files[i], i+2, 0) })...)
	c.expire(host)
	c.requireNoLocks()
}

// rangesOfOneFile puts a lock and a waiter on each of many bytes of one file, and unlocks them one
// by one.
func rangesOfOneFile(c *cluster, size int) {
	host := c.open("host")
	file := c.makeFiles(host, state.Root, 1)[0]
	c.send(host, each(2*size, func(i int) *statepb.Command { return lockRange(file, i+1, i%size) })...)
	c.send(host, each(2*size, func(i int) *statepb.Command { return unlockRanges(file, i+1) })...)
}

// crowdForOneRange is a workload in which many readers hold a byte-range lock on the same byte,
// with writers and more readers queued behind them. They all unlock it, one after another.
func crowdForOneRange(c *cluster, size int) {
	host := c.open("host")
	file := c.makeFiles(host, state.Root, 1)[0]
	c.send(host, each(size, func(i int) *statepb.Command {
		cmd := lockRange(file, i+1, 0)
		cmd.GetRangeLock().Write = 3*i/size == 1
		return cmd
	})...)
	c.send(host, each(size, func(i int) *statepb.Command { return unlockRanges(file, i+1) })...)
}

// moves is a workload that fills a directory with locked files. It then moves the directory into
// another one and back, once for every 100 files. Finally another host tries to move the directory,
// which recalls the locks.
func moves(c *cluster, size int) {
	host, other := c.open("host"), c.open("other")
	dirs := c.makeDirectories(host, 2)
	c.makeFiles(host, dirs[0], size)
	for range size / 100 {
		c.send(host, move(dirs[0], state.Root, dirs[1]), move(dirs[0], dirs[1], state.Root))
	}
	c.expected = state.Recalling
	c.send(other, move(dirs[0], state.Root, dirs[1]))
}

// semaphores is a workload that creates many semaphores and then moves many unrelated directories.
// The moves request POSIX semantics, which are not allowed for a directory that contains a
// semaphore, so each move must check for one.
func semaphores(c *cluster, size int) {
	host := c.open("host")
	dirs := c.makeDirectories(host, 2*size+1)
	c.send(host, each(size, func(i int) *statepb.Command {
		op := &statepb.SetXattr{Ino: dirs[i], Name: []byte(state.XattrSlots), Value: []byte("1")}
		return &statepb.Command{Op: &statepb.Command_SetXattr{SetXattr: op}}
	})...)
	c.send(host, each(size, func(i int) *statepb.Command { return move(dirs[size+i], state.Root, dirs[2*size]) })...)
	c.send(host, each(size, func(i int) *statepb.Command {
		op := &statepb.Remove{Parent: state.Root, Name: fmt.Append(nil, dirs[i]), Dir: true}
		return &statepb.Command{Op: &statepb.Command_Remove{Remove: op}}
	})...)
}

// hosts is a workload in which many hosts join, and each locks one file in the root directory. Then
// all their sessions expire simultaneously.
func hosts(c *cluster, size int) {
	sessions := each(size, func(i int) uint64 {
		name := fmt.Sprint("host", i)
		c.send(0, &statepb.Command{Op: &statepb.Command_SetHost{SetHost: &statepb.SetHost{Id: name, Name: name}}})
		session := c.open(name)
		c.makeFiles(session, state.Root, 1)
		return session
	})
	c.expire(sessions...)
	c.requireNoLocks()
}

// hostsInQueue is a workload in which half of the hosts hold a file in PR while the rest wait for
// EX. They all release the file, one after another.
func hostsInQueue(c *cluster, size int) {
	sessions := each(size, func(i int) uint64 { return c.open(fmt.Sprint("host", i)) })
	file := c.makeFiles(sessions[0], state.Root, 1)[0]
	release := func(session uint64) {
		c.send(session, &statepb.Command{Op: &statepb.Command_Release{Release: &statepb.Release{Ino: file}}})
	}
	release(sessions[0])
	for _, session := range sessions[:size/2] {
		c.send(session, acquire(file, queue.PR))
	}
	for _, session := range sessions[size/2:] {
		c.send(session, acquire(file, queue.EX))
	}
	for _, session := range sessions {
		release(session)
	}
	c.expire(sessions[0])
	c.requireNoLocks()
}

func each[T any](size int, element func(i int) T) []T {
	list := make([]T, size)
	for i := range list {
		list[i] = element(i)
	}
	return list
}

func (c *cluster) open(host string) (session uint64) {
	changes := c.send(0, &statepb.Command{Op: &statepb.Command_OpenSession{OpenSession: &statepb.OpenSession{Host: host, Nonce: c.index}}})
	return changes[len(changes)-1].Session
}

func (c *cluster) expire(sessions ...uint64) {
	c.send(0, each(len(sessions), func(i int) *statepb.Command {
		op := &statepb.EndSession{Session: sessions[i], RenewedIndex: c.index, Reason: statepb.EndReason_EXPIRED}
		return &statepb.Command{Op: &statepb.Command_EndSession{EndSession: op}}
	})...)
}

// makeFiles creates count files in dir, each locked in EX by the given session.
func (c *cluster) makeFiles(session, dir uint64, count int) []uint64 {
	return c.makeNodes(session, dir, count, false)
}

// makeDirectories creates directories in the root.
func (c *cluster) makeDirectories(session uint64, count int) []uint64 {
	return c.makeNodes(session, state.Root, count, true)
}

// makeNodes creates nodes that are named after their inode numbers.
func (c *cluster) makeNodes(session, dir uint64, count int, isDir bool) []uint64 {
	first := c.state.View().NextIno()
	c.send(session, each(count, func(i int) *statepb.Command {
		op := &statepb.Make{Parent: dir, Name: fmt.Append(nil, first+uint64(i)), Dir: isDir, Lock: !isDir}
		return &statepb.Command{Op: &statepb.Command_Make{Make: op}}
	})...)
	return each(count, func(i int) uint64 { return first + uint64(i) })
}

func (c *cluster) report(session uint64, perCommand int, reports []*statepb.Reported) {
	for part := range slices.Chunk(reports, perCommand) {
		c.send(session, &statepb.Command{Op: &statepb.Command_Report{Report: &statepb.Report{Set: part}}})
	}
}

func (c *cluster) withdraw(session uint64, reports []*statepb.Reported) {
	for part := range slices.Chunk(reports, withdrawalsPerReport) {
		gone := each(len(part), func(i int) *statepb.ReportKey { return &statepb.ReportKey{Ino: part[i].Ino, Id: part[i].Id} })
		c.send(session, &statepb.Command{Op: &statepb.Command_Report{Report: &statepb.Report{Gone: gone}}})
	}
}

func (c *cluster) requireNoLocks() {
	for l := range c.state.View().AllHostLocks() {
		log.Fatalf("a lock is left: %+v", l)
	}
}

func newReport(kind state.ReportKind, ino uint64, id, pid int) *statepb.Reported {
	r := &statepb.Reported{Ino: ino, Id: uint64(id), Kind: uint32(kind), Mode: uint32(queue.EX), Pid: uint32(pid), Tgid: uint32(pid)}
	if kind == state.ReportWait {
		r.At, r.Rank = ino, int64(id)
	}
	return r
}

func acquire(ino uint64, mode queue.Mode) *statepb.Command {
	op := &statepb.Acquire{Steps: []*statepb.Step{{Ino: ino, Want: uint32(mode)}}}
	return &statepb.Command{Op: &statepb.Command_Acquire{Acquire: op}}
}

func move(ino, from, to uint64) *statepb.Command {
	name := fmt.Append(nil, ino)
	op := &statepb.Rename{Parent: from, Name: name, NewParent: to, NewName: name, Posix: true}
	return &statepb.Command{Op: &statepb.Command_Rename{Rename: op}}
}

func unlockRanges(ino uint64, owner int) *statepb.Command {
	op := &statepb.RangeUnlock{Ino: ino, Owner: uint64(owner), All: true}
	return &statepb.Command{Op: &statepb.Command_RangeUnlock{RangeUnlock: op}}
}

// lockRange returns a command that write-locks one byte, waiting if necessary.
func lockRange(ino uint64, owner, offset int) *statepb.Command {
	op := &statepb.RangeLock{
		Ino: ino, Owner: uint64(owner), Pid: uint32(owner), Id: uint64(owner), Start: uint64(offset), End: uint64(offset), Write: true, Wait: true,
	}
	return &statepb.Command{Op: &statepb.Command_RangeLock{RangeLock: op}}
}
