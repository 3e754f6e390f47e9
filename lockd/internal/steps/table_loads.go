package main

import (
	"log"
	"slices"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// The workloads in this file exercise one host's lock table. Each sets up a crowd of waiting
// requests, and then performs an equally large number of operations. Each operation should touch
// only a few of the requests.

// tableWithOwners is a workload with many processes, each of which locks a file and then waits for
// the file's directory. While waiting, each converts and releases its lock on the file.
func tableWithOwners(c *cluster, size int) {
	c.onTable(func(h *host) {
		var own []*table.Lock
		for range size {
			dir := h.makeNode(state.Root)
			h.request(h.makeNode(dir), queue.PR)
			own = append(own, h.request(h.makeNode(dir), queue.PR))
			h.request(dir, queue.EX, own[len(own)-1])
		}
		h.requireWaits(size)
		for i := range own {
			l := own[len(own)-1-i]
			h.table.Convert(l, queue.CR, 0, table.OwnLocks{})
			h.table.Release(l)
			h.applyProposals()
		}
	})
}

// tableWithProcessIndex is a workload for table.ProcessIndex, which tracks the locks of a process
// that has many. One process locks many files in a directory, and then makes an equal number of
// requests to lock the directory itself. Another process's lock blocks all of those requests.
// Finally, the file locks are released.
func tableWithProcessIndex(c *cluster, size int) {
	c.onTable(func(h *host) {
		dir, tally := h.makeNode(state.Root), new(table.ProcessIndex)
		stranger := h.request(h.makeNode(dir), queue.EX)
		held := each(size, func(int) *table.Lock { return h.request(h.makeNode(dir), queue.EX) })
		for _, l := range held {
			h.table.AddToProcessIndex(tally, l)
		}
		for range size {
			h.table.Request(&table.Lock{Ino: dir}, queue.EX, 0, table.OwnLocks{Index: tally})
			h.applyProposals()
		}
		for _, l := range append(held[1:], stranger) {
			h.requireWaits(size)
			h.table.Release(l)
			h.applyProposals()
		}
		h.requireWaits(size - 1)
	})
}

// tableWithMoves is a workload that moves locked files, and calls Table.Pin on unlocked ones as a
// rename would, while many unrelated requests are waiting.
func tableWithMoves(c *cluster, size int) {
	c.onTable(func(h *host) {
		h.addCrowd(size)
		from, to := h.makeNode(state.Root), h.makeNode(state.Root)
		h.request(h.makeNode(to), queue.PR)
		for range size {
			file, unused := h.makeNode(from), h.makeNode(from)
			l := h.request(file, queue.PR)
			h.parents[file] = to
			h.table.ApplyChange(state.Change{Kind: state.NodeMoved, Ino: file, Parent: from, NewParent: to})
			if !l.IsHeld() || !h.table.Pin(unused) {
				log.Fatal("a moved lock is lost, or an unused file is busy")
			}
			h.table.Unpin(unused)
			h.applyProposals()
		}
	})
}

// tableWithConversion is a workload in which the conversion of a directory's lock is blocked by
// many locks on its files. The file locks are released one by one, while many unrelated requests
// are waiting.
func tableWithConversion(c *cluster, size int) {
	c.onTable(func(h *host) {
		h.addCrowd(size)
		dir := h.makeNode(state.Root)
		converting := h.request(dir, queue.CR)
		below := each(size, func(int) *table.Lock { return h.request(h.makeNode(dir), queue.PR) })
		h.table.Convert(converting, queue.EX, 0, table.OwnLocks{})
		h.requireWaits(size + 1)
		for _, l := range below {
			h.table.Release(l)
			h.applyProposals()
		}
		h.requireWaits(size)
	})
}

// tableWithOwnWait is a workload in which one process holds a file and waits for the file's
// directory, so that the table has to track the process's own locks. Meanwhile, other processes
// queue many requests elsewhere.
func tableWithOwnWait(c *cluster, size int) {
	c.onTable(func(h *host) {
		dir := h.makeNode(state.Root)
		h.request(h.makeNode(dir), queue.PR)
		h.request(dir, queue.EX, h.request(h.makeNode(dir), queue.PR))
		h.addCrowd(size)
	})
}

// tableWithOneWriter is a workload that queues many readers, one writer and many more readers
// before the host has the lock. Once the host lock arrives, the readers ahead of the writer are
// granted.
func tableWithOneWriter(c *cluster, size int) {
	c.onTable(func(h *host) {
		file := h.makeNode(state.Root)
		h.request(h.makeNode(state.Root), queue.EX) // acquires the host's intents on the root
		for i := range 2*size + 1 {
			mode := queue.PR
			if i == size {
				mode = queue.EX
			}
			h.table.Request(&table.Lock{Ino: file}, mode, 0, table.OwnLocks{})
		}
		h.requireWaits(2*size + 1)
		for h.applyProposals(); h.table.HasDeferredGrants(); h.applyProposals() {
			h.table.GrantDeferred()
		}
		h.requireWaits(size + 1)
	})
}

// tableWithConverters is a workload in which many holders of CR wait to convert to PW. These
// conversions do not deadlock.
func tableWithConverters(c *cluster, size int) {
	c.onTable(func(h *host) {
		file := h.makeNode(state.Root)
		h.request(file, queue.PW)
		for _, l := range each(size, func(int) *table.Lock { return h.request(file, queue.CR) }) {
			h.table.Convert(l, queue.PW, 0, table.OwnLocks{})
			h.applyProposals()
		}
		h.requireWaits(size)
	})
}

// tableWithNullLocks is a workload in which many requests wait to lock a directory. They are
// blocked by a single PR lock on one of its files. Many other files in the directory have NL locks,
// which block nothing.
func tableWithNullLocks(c *cluster, size int) {
	c.onTable(func(h *host) {
		dir := h.makeNode(state.Root)
		h.request(h.makeNode(dir), queue.PR)
		for range size {
			h.request(h.makeNode(dir), queue.NL)
		}
		for range size {
			h.request(dir, queue.EX)
		}
		h.requireWaits(size)
	})
}

// tableWithRetreats is a workload that forces many waiting requests to give up their intents (see
// Table.wouldRetreat). In each round, process P holds a file, and process Q waits for it. P then
// requests a lock on the file's directory. Q must give up its intent there, or each would wait for
// the other. Many unrelated requests are waiting throughout.
func tableWithRetreats(c *cluster, size int) {
	c.onTable(func(h *host) {
		h.addCrowd(size)
		for range size {
			dir := h.makeNode(state.Root)
			file := h.makeNode(dir)
			own := h.request(file, queue.EX)
			h.request(file, queue.EX)
			if !h.request(dir, queue.EX, own).IsHeld() {
				log.Fatal("a request has not retreated")
			}
		}
	})
}

// tableWithUpgrades is a workload in which a directory and many of its files are locked in PR. Each
// file lock then waits to convert to EX. These conversions alternate with new PR requests for the
// directory, which also have to wait.
func tableWithUpgrades(c *cluster, size int) {
	c.onTable(func(h *host) {
		dir := h.makeNode(state.Root)
		h.request(dir, queue.PR)
		for _, l := range each(size, func(int) *table.Lock { return h.request(h.makeNode(dir), queue.PR) }) {
			h.table.Convert(l, queue.EX, 0, table.OwnLocks{})
			h.request(dir, queue.PR)
		}
		h.requireWaits(2 * size)
	})
}

// tableWithBusyOwner is a workload in which a process holds many files in a directory, and waits
// for a lock on the directory itself. While waiting, the process converts and releases each of its
// file locks.
func tableWithBusyOwner(c *cluster, size int) {
	c.onTable(func(h *host) {
		dir := h.makeNode(state.Root)
		h.request(h.makeNode(dir), queue.PR)
		own := each(size, func(int) *table.Lock { return h.request(h.makeNode(dir), queue.EX) })
		h.request(dir, queue.EX, own...)
		for _, l := range own {
			h.table.Convert(l, queue.PR, 0, table.OwnLocks{})
			h.table.Release(l)
			h.applyProposals()
		}
		h.requireWaits(1)
	})
}

// tableWithBusyDirectory is a workload that moves a directory containing many locks back and forth,
// and changes the directory's ephemeral attribute.
func tableWithBusyDirectory(c *cluster, size int) {
	c.onTable(func(h *host) {
		from, to := h.makeNode(state.Root), h.makeNode(state.Root)
		h.request(from, queue.CW)
		h.request(to, queue.CW)
		dir := h.makeNode(from)
		locks := each(size, func(int) *table.Lock { return h.request(h.makeNode(dir), queue.EX) })
		for range size {
			h.parents[dir] = to
			h.table.ApplyChange(state.Change{Kind: state.NodeMoved, Ino: dir, Parent: from, NewParent: to})
			h.table.ApplyChange(state.Change{Kind: state.XattrChanged, Ino: dir, Name: state.XattrEphemeral})
			from, to = to, from
		}
		if !locks[0].IsHeld() {
			log.Fatal("a moved lock is lost")
		}
	})
}

// tableWithTryLocks is a workload that calls Tick many times while one try-lock and many unrelated
// requests are waiting.
func tableWithTryLocks(c *cluster, size int) {
	c.onTable(func(h *host) {
		h.addCrowd(size)
		h.table.Request(&table.Lock{Ino: h.makeNode(state.Root)}, queue.EX, queue.NoQueue, table.OwnLocks{})
		for now := range int64(size) {
			h.table.Tick(now)
		}
		h.requireWaits(size + 1)
	})
}

// tableWithPendingOrphans is a workload in which a process locks a directory, and then takes and
// closes many persistent locks on files in it. For each of those locks, one other request is queued
// at the directory. The closed locks cannot become orphans until the process releases the
// directory, because the orphans would conflict with that lock.
func tableWithPendingOrphans(c *cluster, size int) {
	c.onTable(func(h *host) {
		dir := h.makeNode(state.Root)
		above := h.request(dir, queue.EX)
		for range size {
			h.request(h.makeNode(dir), queue.PR)
		}
		substitutes := each(size, func(int) *table.Lock {
			l := &table.Lock{Ino: h.makeNode(dir)}
			h.table.Request(l, queue.EX, queue.Persistent, table.OwnLocks{Locks: []*table.Lock{above}})
			h.applyProposals()
			substitute := &table.Lock{Ino: l.Ino}
			h.table.MakeOrphan(l, substitute)
			return substitute
		})
		if !substitutes[0].IsBecomingOrphan() {
			log.Fatal("a lock is left below a lock that excludes it")
		}
		h.table.Release(above)
		if slices.ContainsFunc(substitutes, (*table.Lock).IsHeld) {
			log.Fatal("a lock is not left")
		}
	})
}

// tableWithImpatientWriter is a workload in which a writer repeatedly makes and cancels EX
// requests. It alternates between a file that has many readers and the file's directory. Each round
// also looks up a token that none of the readers has, because such a lookup must not scan them all.
func tableWithImpatientWriter(c *cluster, size int) {
	c.onTable(func(h *host) {
		dir := h.makeNode(state.Root)
		file := h.makeNode(dir)
		for range size {
			h.request(file, queue.PR)
		}
		for i := range size / 10 {
			writer := h.request([]uint64{file, dir}[i%2], queue.EX)
			h.table.NotifyDeferred()
			h.table.Release(writer)
			h.table.NotifyDeferred()
			if h.table.HasLock(file, queue.PR, 1, (*table.Lock).IsHeld) || h.table.HasDeferredNotices() {
				log.Fatal("a wrong token is confirmed, or notices are due for no request")
			}
		}
	})
}

// tableWithNullReaders is a workload that queues many requests for a directory. The directory's
// only file has one PR lock, which blocks them, and many NL locks, which do not.
func tableWithNullReaders(c *cluster, size int) {
	c.onTable(func(h *host) {
		dir := h.makeNode(state.Root)
		file := h.makeNode(dir)
		h.request(file, queue.PR)
		for range size {
			h.request(file, queue.NL)
			h.request(dir, queue.EX)
		}
		h.requireWaits(size)
	})
}

// host is a lock table with a fake cluster that grants every request.
type host struct {
	table   *table.Table
	parents map[uint64]uint64
	seq     uint64
}

const hostSession = 1

// onTable runs a workload on a new table and counts its steps.
func (c *cluster) onTable(load func(h *host)) {
	h := &host{parents: map[uint64]uint64{state.Root: 0}}
	h.table = table.New(table.Config{Tree: h})
	h.table.StartSession(hostSession, 0)
	steps, err := countSteps(func() { load(h) })
	if err != nil {
		log.Fatal(err)
	}
	c.totalSteps += steps
}

func (h *host) Parent(ino uint64) (uint64, bool) {
	parent, ok := h.parents[ino]
	return parent, ok
}

func (h *host) Ephemeral(uint64) bool { return false }

func (h *host) IsEphemeralFile(uint64) bool { return false }

func (h *host) makeNode(dir uint64) uint64 {
	ino := state.Root + uint64(len(h.parents))
	h.parents[ino] = dir
	return ino
}

func (h *host) request(ino uint64, mode queue.Mode, own ...*table.Lock) *table.Lock {
	l := &table.Lock{Ino: ino}
	h.table.Request(l, mode, 0, table.OwnLocks{Locks: own})
	h.applyProposals()
	return l
}

// addCrowd queues size requests behind the holder of a new file.
func (h *host) addCrowd(size int) {
	file, before := h.makeNode(state.Root), h.table.WaitingCount()
	for range size + 1 {
		h.request(file, queue.EX)
	}
	h.requireWaits(before + size)
}

func (h *host) requireWaits(want int) {
	if got := h.table.WaitingCount(); got != want {
		log.Fatalf("%d requests wait, want %d", got, want)
	}
}

func (h *host) applyProposals() {
	for h.table.HasOutput() {
		cmds := h.table.TakeOutput().Proposals
		for _, cmd := range cmds {
			h.seq++
			cmd.Session, cmd.Seq = hostSession, h.seq
		}
		for _, cmd := range cmds {
			h.applyCommand(cmd)
		}
	}
}

func (h *host) applyCommand(cmd *statepb.Command) {
	for _, s := range cmd.GetAcquire().GetSteps() {
		h.table.ApplyChange(state.Change{Kind: state.HostGranted, Session: hostSession, Ino: s.Ino, Mode: queue.Mode(s.Want), GrantSeq: cmd.Seq})
	}
	if op := cmd.GetRelease(); op != nil {
		h.table.ApplyChange(state.Change{Kind: state.HostLowered, Session: hostSession, Ino: op.Ino, Mode: queue.Mode(op.Keep)})
	}
	h.table.ApplyChange(state.Change{Kind: state.CommandDone, Session: hostSession, Seq: cmd.Seq})
}
