package sim

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// proc is a simulated process, and thus an owner of locks. It requests one lock at a time, holds up
// to four, and converts, writes and releases them. Processes lock in random order and so can
// deadlock; each gives up waiting after a while.
type proc struct {
	h            *host
	owner        int
	isPosix      bool // its locks survive an unlink, as in the posix mount view
	locks        []*lock
	tally        *table.ProcessIndex
	tallyTable   *table.Table // the table that tally belongs to; a reload replaces it
	openFiles    []uint64     // files that it locked earlier and still has open
	waitingLock  *lock        // the lock for which it waits, or nil
	awaitsAnswer bool         // it is waiting for a command's result
}

// lock simulates one open descriptor of a process, with its lock or request.
type lock struct {
	table.Lock
	proc         *proc
	name         string
	wantedMode   queue.Mode // the mode for which it waits
	requestCount int        // number of requests so far; timers of earlier ones are ignored
	since        int64      // of the request
	ended        bool       // released or lost
	committing   bool       // a commit is in flight
	isAdopted    bool
	toldModes    [queue.EX + 1]bool // modes in the blocking notices received since its last grant
	isPausable   bool               // its request must not be granted while the table is paused
	slotPath     string             // its path, if it is a slot of a semaphore
	writer       *writer            // nil: the holder is not registered with the guard
	job          *job               // of a keyed lock
	onGrant      func()             // set if the daemon itself, not a process, requested the lock
	earlierWaits []state.ReportKey  // see noteEarlierWaits
}

func (k *lock) String() string { return fmt.Sprintf("p%d:%s", k.proc.owner, k.name) }

func (p *proc) scheduleStep() {
	h := p.h
	pace := h.s.cfg.stepInterval
	if p.waitingLock != nil || p.awaitsAnswer {
		pace += ms
	} else if h.s.chance(h.s.cfg.sleep) {
		pace = second
	}
	h.schedule(h.s.randomTime(pace), func() {
		if !h.s.draining {
			h.tickIfDue()
			p.takeStep()
			h.flush()
			h.forgetUnlinkedFiles()
			p.scheduleStep()
		}
	})
}

// takeStep performs one random action, unless the process is waiting.
func (p *proc) takeStep() {
	s := p.h.s
	if p.waitingLock != nil || p.awaitsAnswer || p.h.view.Index() < 3 {
		return
	}
	p.h.needsCheck = true
	p.locks = slices.DeleteFunc(p.locks, func(k *lock) bool { return k.ended })
	switch orphans := orphanLocks(p.h.view); {
	case s.cfg.isOrderly:
		p.takeOrderlyStep()
	case len(orphans) > 0 && p.h.session != 0 && s.chance(0.5):
		p.endOrphanLock(orphans)
	case s.hasFences() && s.chance(0.05):
		p.changeFence()
	case s.chance(s.cfg.nameChanges):
		p.changeNames()
	case s.limitsUsers() && p.h.session != 0 && s.chance(0.05):
		p.makeFile()
	case len(p.openFiles) > 0 && s.chance(0.1):
		p.lockOpenFile()
	case len(p.locks) == 0 || (len(p.locks) < 4 && s.chance(s.cfg.nestedLocks)):
		p.requestLock()
	default:
		k := p.locks[s.rng.IntN(len(p.locks))]
		switch x := s.rng.IntN(10); {
		case k.onGrant != nil:
		case k.job != nil && s.chance(0.8):
		case k.job != nil:
			k.release()
		case !k.IsPersistent() && k.writer == nil && p.h.randomPersistence() != 0:
			k.setTerms()
		case x == 9 && k.writer != nil:
			k.endFencedHolder()
		case x < 2 && k.Mode.Writes():
			k.commit()
		case x < 4:
			k.convert()
		default:
			k.release()
		}
	}
}

var modes = []queue.Mode{
	queue.NL, queue.CR, queue.CR, queue.CW, queue.CW, queue.PR, queue.PR, queue.PR, queue.PW, queue.PW,
	queue.EX, queue.EX, queue.EX, queue.EX,
}

// randomNode returns a random file or directory from the host's view, or nil.
func (p *proc) randomNode() *state.Node {
	s, v := p.h.s, p.h.view
	var nodes []*state.Node
	if s.chance(0.02) {
		return v.Node(state.Root)
	}
	var walk func(dir uint64)
	walk = func(dir uint64) {
		for n := range v.ReadDir(dir, "") {
			nodes = append(nodes, n)
			if n.Dir {
				walk(n.Ino)
			}
		}
	}
	walk(state.Root)
	for range 4 {
		if len(nodes) == 0 {
			break
		}
		n := nodes[s.rng.IntN(len(nodes))]
		if !n.Dir || s.chance(0.2) {
			return n
		}
	}
	return nil
}

// randomFlags returns valid flags for a conversion between the given modes, or for a new lock if
// the first mode is None.
func (s *sim) randomFlags(from, to queue.Mode) queue.Flags {
	f := s.anyFlags()
	if from != queue.None {
		f &^= queue.HeadQue
	}
	if f.Check(from, to) != nil {
		return 0
	}
	return f
}

func (s *sim) anyFlags() queue.Flags {
	switch s.rng.IntN(16) {
	case 0, 1:
		return queue.NoQueue
	case 2:
		return queue.AltPR
	case 3:
		return queue.AltCW | queue.NoQueue
	case 4:
		return queue.HeadQue
	case 5:
		return queue.Try
	case 6:
		return queue.AltPR | queue.AltCW
	case 7:
		return queue.QueCvt
	case 8:
		return queue.Expedite
	}
	return 0
}

// requestLock requests a random lock: from the host's cache if possible, and otherwise from the
// cluster.
func (p *proc) requestLock() {
	if n := p.randomNode(); n != nil {
		p.requestLockOf(n)
	}
}

func (p *proc) requestLockOf(n *state.Node) {
	mode := modes[p.h.s.rng.IntN(len(modes))]
	p.requestLockWith(n, mode, p.h.s.randomFlags(queue.None, mode)|p.h.randomPersistence())
}

func (p *proc) requestLockWith(n *state.Node, mode queue.Mode, flags queue.Flags) {
	h := p.h
	k := &lock{proc: p, name: n.Name}
	k.Ino, k.PID, k.UID, k.User, k.OutlivesName = n.Ino, uint32(p.owner), p.uid(), k, p.isPosix
	k.noteEarlierWaits(flags)
	if h.table.TryRequest(&k.Lock, mode, flags) {
		h.s.Cached++
		h.s.tracef("%s: %v has %v from the cache, token %d.%d", h.name, k, mode, k.Token>>20, k.Token&(1<<20-1))
		p.locks = append(p.locks, k)
		k.checkGrant()
		return
	}

	h.s.tracef("%s: %v asks for %v %v of inode %d", h.name, k, mode, flags, k.Ino)
	own := k.findOwn(mode)
	k.startWaiting(mode)
	k.isPausable = !table.NeverWaitsForHolder(mode, flags)
	h.table.Request(&k.Lock, mode, flags, own)
}

// findOwn returns the requesting process's other locks that could conflict with a request in the
// given mode. Half of the processes return them in a table.ProcessIndex and the rest in a list, so
// that both forms are tested.
func (k *lock) findOwn(mode queue.Mode) (own table.OwnLocks) {
	p, t := k.proc, k.proc.h.table
	isStranger := func(l *table.Lock) bool {
		rival := l.User.(*lock)
		return rival.proc != p || rival.ended || rival.onGrant != nil || k.onGrant != nil
	}
	own.Locks = slices.DeleteFunc(t.PotentialConflicts(&k.Lock, mode, t.AllLocks()), isStranger)
	if p.owner%2 == 0 || len(own.Locks) == 0 {
		return own
	}
	if p.tallyTable != t {
		p.tally, p.tallyTable = new(table.ProcessIndex), t
	}
	for _, l := range own.Locks {
		if l.IsHeld() && t.ProcessIndexOf(l) == nil {
			t.AddToProcessIndex(p.tally, l)
		}
	}
	return table.OwnLocks{Locks: t.OmitIndexed(p.tally, &k.Lock, mode, 0, own.Locks), Index: p.tally}
}

// startWaiting records that the process is waiting for k, and schedules a timeout that cancels the
// request.
func (k *lock) startWaiting(mode queue.Mode) {
	h := k.proc.h
	k.proc.waitingLock, k.wantedMode = k, mode
	h.s.Waits++
	k.requestCount++
	k.since = h.s.now
	turn := k.requestCount
	h.schedule(5*ms+h.s.randomTime(h.s.cfg.waitLimit), func() {
		if k.requestCount == turn && k.proc.waitingLock == k && !h.s.draining {
			h.tickIfDue()
			k.cancel()
			h.flush()
		}
	})
}

func (k *lock) cancel() {
	if k.proc.waitingLock != k || k.IsPersisting() {
		return
	}
	h := k.proc.h
	h.s.Cancels++
	h.needsCheck = true
	granted := h.table.Cancel(&k.Lock)
	h.s.tracef("%s: %v gives up, has %v", h.name, k, k.Mode)
	k.proc.waitingLock = nil
	if !granted {
		k.ended = true
	}
	k.waitEnded()
}

// waitEnded is called when k's request stops waiting. In the final phase of a run, the process then
// releases all its locks.
func (k *lock) waitEnded() {
	if k.proc.h.s.draining {
		k.proc.releaseLocks()
	}
}

func (k *lock) convert() {
	h := k.proc.h
	mode := modes[h.s.rng.IntN(len(modes))]
	flags := h.s.randomFlags(k.Mode, mode) | h.randomPersistence()
	if k.committing && !mode.Writes() {
		return
	}
	h.s.tracef("%s: %v converts %v to %v %v", h.name, k, k.Mode, mode, flags)
	if k.writer != nil {
		// The holder first stops doing whatever the new mode does not permit.
		k.writer.mode = queue.Meet(k.writer.mode, mode)
	}
	if h.table.TryConvert(&k.Lock, mode, flags) {
		k.checkGrant()
		return
	}
	own := k.findOwn(mode)
	k.startWaiting(mode)
	k.isPausable = !table.NeverWaitsForHolder(mode, flags) && !k.Mode.Covers(mode)
	h.table.Convert(&k.Lock, mode, flags, own)
}

func (k *lock) release() {
	if k.committing {
		return
	}
	h := k.proc.h
	h.s.tracef("%s: %v releases %v", h.name, k, k.Mode)
	k.ended = true
	k.stopWriting()
	if k.IsPersistent() && !h.s.draining && h.s.chance(0.7) {
		k.leave()
	} else {
		k.stopJob()
	}
	h.table.Release(&k.Lock)
	if n := h.view.Node(k.Ino); k.OutlivesName && n != nil && !n.Dir && len(k.proc.openFiles) < 4 && h.s.chance(0.5) {
		k.proc.openFiles = append(k.proc.openFiles, k.Ino)
	}
}

// commitCounter counts the commits to a value. The value is a number, and each commit increments
// it.
type commitCounter struct{ proposed, done, refused int }

// commit increments the number in the file's value, and checks that no other process has written it
// since the lock was granted.
func (k *lock) commit() {
	h := k.proc.h
	n := h.view.Node(k.Ino)
	if n == nil {
		h.s.failf("%s: %v has no node", h.name, k)
	}
	if k.committing || h.session == 0 {
		return
	}

	base := n.Generation
	shownBase := h.view.Generation(n) // higher than base below a directory that has a subtree floor
	baseValue := string(n.Value)
	number, _ := strconv.Atoi(string(n.Value))
	value := strconv.Itoa(number + 1)
	x := h.s.counters[k.Ino]
	if x == nil {
		x = new(commitCounter)
		h.s.counters[k.Ino] = x
	}
	x.proposed++

	k.committing, k.proc.awaitsAnswer = true, true
	answered := false
	h.propose(&statepb.Command{Op: &statepb.Command_Commit{Commit: &statepb.Commit{
		Ino: k.Ino, BaseGeneration: base, Change: &statepb.Commit_Whole{Whole: []byte(value)},
		OfKey: h.s.chance(0.5),
	}}}, func(c state.Change, known bool) {
		answered = true
		k.committing, k.proc.awaitsAnswer = false, false
		switch {
		case known && c.Code == state.OK:
			h.s.Commits++
			x.done++
		case known:
			x.refused++
		}
		if k.ended || k.Mode == queue.None {
			return
		}
		n := h.view.Node(k.Ino)
		hasOnlyNewPath := n != nil && n.Generation > base && string(n.Value) == baseValue
		if known && c.Code == state.Stale && hasOnlyNewPath {
			k.commit() // a link or rename has overtaken the commit, which a mount then repeats
			return
		}
		// The view can include a later rename, which raises the generation further.
		isWrongResult := known && (c.Code != state.OK || (base != 0 && c.Generation != shownBase+1))
		if isWrongResult || n == nil || n.Generation <= base || string(n.Value) != value {
			h.s.failf("%s: %v: commit on generation %d: %v, and now %+v", h.name, k, base, c.Code, n)
		}
	})

	sent := h.unacked[len(h.unacked)-1]
	h.sendFrom(h.seq)
	h.schedule(h.s.randomTime(20*ms), func() {
		if !answered {
			k.abandonCommit(sent)
		}
	})
}

// abandonCommit releases a lock whose commit got no result in time, as close(2) would. The commit
// may still be applied, but never after the next holder gets the lock.
func (k *lock) abandonCommit(commit *pendingCommand) {
	h := k.proc.h
	h.s.GivenUp++
	h.needsCheck = true
	h.s.tracef("%s: %v gives up its commit %d", h.name, k, commit.cmd.Seq)
	commit.done = nil
	commit.cmd = &statepb.Command{Session: commit.cmd.Session, Seq: commit.cmd.Seq, Op: &statepb.Command_Barrier{Barrier: &statepb.Barrier{}}}
	k.committing, k.proc.awaitsAnswer = false, false
	h.tickIfDue()
	if !k.ended {
		h.table.RequireLoggedGrant(&k.Lock)
		k.release()
	}
	h.flush()
}

// handleEvent updates the process after a table event for k.
func (k *lock) handleEvent(e table.Event) {
	h := k.proc.h
	switch e.Kind {
	case table.Persisting:
		k.checkOrder()
		k.checkPause()
	case table.Granted:
		k.checkPause()
		switch {
		case k.ended:
			h.s.failf("%s: %v granted after its end", h.name, k)
		case k.Mode == queue.None:
			return // it was lost immediately; the next event reports that
		}
		k.proc.waitingLock = nil
		if !e.Converted && k.isAdopted {
			h.s.Adopted++
		}
		if !e.Converted {
			k.proc.locks = append(k.proc.locks, k)
		}
		if k.job != nil {
			k.attachJob()
		}
		k.checkGrant()
		if k.onGrant != nil {
			k.onGrant()
		}
		k.waitEnded()
	case table.Refused:
		h.s.Refused++
		k.job = nil
		k.proc.waitingLock = nil
		k.ended = k.Mode == queue.None
		k.waitEnded()
	case table.Blocking:
		k.toldModes[e.Mode] = true
	case table.Orphaned:
		h.s.Left++
	case table.Waiting:
		if k.proc.waitingLock == k && k.IsWaiting() {
			h.table.SetOwnLocks(&k.Lock, k.findOwn(k.Wanted))
		}
	case table.Deadlock:
		h.s.Deadlocks++
		if k.proc.waitingLock == k && h.s.chance(0.9) {
			k.cancel()
		}
	case table.Lost:
		h.s.Lost++
		k.ended = true
		if k.proc.waitingLock == k {
			k.proc.waitingLock = nil
			k.waitEnded()
		}
	}
}

// checkGrant checks the order, the token and the value after a grant.
func (k *lock) checkGrant() {
	s := k.proc.h.s
	s.Grants++
	clear(k.toldModes[:])
	s.grantsSinceCheck = true
	if v := k.proc.h.view; v.Node(k.Ino) != nil && v.HasSlots(v.Node(k.Ino)) {
		k.slotPath = v.Path(k.Ino)
	}
	k.startWriting()
	k.checkOrder()
	s.checkToken(k)
	s.checkValue(k)
}

// scheduleRelease releases the lock after a short delay. If the holder is committing a value, the
// release waits for the commit to finish.
func (k *lock) scheduleRelease() {
	h := k.proc.h
	h.schedule(h.s.randomTime(ms), func() {
		switch {
		case k.ended:
		case k.committing:
			k.scheduleRelease()
		default:
			h.tickIfDue()
			if !k.ended {
				k.release()
			}
			h.needsCheck = true
			h.flush()
			h.forgetUnlinkedFiles()
		}
	})
}

// releaseLocks releases all of the process's locks, unless it is waiting.
func (p *proc) releaseLocks() {
	if p.waitingLock == nil {
		for _, k := range p.locks {
			k.scheduleRelease()
		}
	}
}

// changeNames creates, removes, moves or modifies a random node.
func (p *proc) changeNames() {
	h, s := p.h, p.h.s
	if h.session == 0 {
		return
	}
	n := p.randomNode()
	if n == nil {
		return
	}
	switch s.rng.IntN(10) {
	case 0:
		p.makeFile()
	case 1:
		p.removeNode(n, false)
	case 2:
		p.removeNode(n, true)
	case 3:
		p.moveNode(n, s.chance(0.5))
	case 4:
		p.replaceFile(n, false)
	case 5:
		p.replaceFile(n, true)
	case 6:
		p.setEphemeral()
	case 7:
		p.linkFile(n)
	default:
		p.changeUsage(n)
	}
}

func (p *proc) randomDir() uint64 {
	var dirs []uint64
	for n := range p.h.view.ReadDir(state.Root, "") {
		if n.Dir {
			dirs = append(dirs, n.Ino)
		}
	}
	if len(dirs) == 0 {
		return state.Root
	}
	return dirs[p.h.s.rng.IntN(len(dirs))]
}

func (p *proc) makeFile() {
	if nodes, _ := p.h.view.Counts(); nodes > 20 {
		return
	}
	p.propose(&statepb.Command{Op: &statepb.Command_Make{Make: &statepb.Make{
		Parent: p.randomDir(), Name: []byte(fmt.Sprintf("n%d", p.h.s.rng.IntN(30))), Lock: p.h.s.chance(0.7), Uid: p.uid(),
		KeyFile: p.h.s.chance(0.5), KeepsFile: p.h.s.chance(0.2),
	}}}, p.h.s.countOverQuota)
}

// propose sends a command and blocks the process until its result arrives.
func (p *proc) propose(cmd *statepb.Command, then func(state.Change, bool)) {
	h := p.h
	p.awaitsAnswer = true
	h.s.tracef("%s: p%d: %v", h.name, p.owner, cmd)
	h.propose(cmd, func(c state.Change, known bool) {
		p.awaitsAnswer = false
		if then != nil {
			then(c, known)
		}
	})
	h.sendFrom(h.seq)
}

// namesFile reports whether n has a local lock or request that prevents unlinking it (see
// table.Lock.OutlivesName). Package fs does not unlink such a file.
func (h *host) namesFile(n *state.Node) bool {
	for l := range h.table.LocksOf(n.Ino) {
		if !l.OutlivesName {
			return true
		}
	}
	return false
}

// removeNode removes one of n's names. It blocks new locks on n in the meantime (see Table.Pin),
// unless the unlink has POSIX semantics, which let the file's locks survive. Slots and fenced files
// never get POSIX semantics.
func (p *proc) removeNode(n *state.Node, posix bool) {
	h := p.h
	if n.Parent == 0 || n.Name == "slow" || n.Name == "tmp" {
		return
	}
	posix = posix && !n.Dir && !h.view.LocksProtectName(n) && !h.namesFile(n)
	if !posix && !h.table.Pin(n.Ino) {
		return
	}
	p.propose(&statepb.Command{Op: &statepb.Command_Remove{Remove: &statepb.Remove{
		Parent: n.Parent, Name: p.randomName(n), Dir: n.Dir, Posix: posix, Ino: n.Ino,
	}}}, func(c state.Change, known bool) {
		if c.Code == state.OK && known {
			h.s.Removals++
		}
		if !posix {
			h.table.Unpin(n.Ino)
		} else if c.Code == state.Recalling && known {
			h.schedule(h.s.randomTime(5*ms), func() { p.removeAgain(n.Ino) })
		}
	})
}

// removeAgain retries an unlink in the posix mount view. The first attempt failed because other
// hosts had locks on the file. It also recalled those locks, so they may be gone by this time.
func (p *proc) removeAgain(ino uint64) {
	n := p.h.view.Node(ino)
	if p.waitingLock != nil || p.awaitsAnswer || p.h.session == 0 || n == nil || p.h.s.draining {
		return
	}
	p.h.needsCheck = true
	p.removeNode(n, true)
	p.h.flush()
}

// moveNode moves a node into another directory. If posix is true, the rename is made as in the
// posix mount view, where the node's locks move with it.
func (p *proc) moveNode(n *state.Node, posix bool) {
	h := p.h
	if n.Parent == 0 || n.Name == "slow" || n.Name == "tmp" {
		return
	}
	posix = posix && !h.view.LocksProtectName(n)
	if !posix && !h.table.Pin(n.Ino) {
		return
	}
	p.propose(&statepb.Command{Op: &statepb.Command_Rename{Rename: &statepb.Rename{
		Parent: n.Parent, Name: []byte(n.Name), NewParent: p.randomDir(), NewName: []byte(n.Name), Noreplace: true, Posix: posix, Ino: n.Ino,
	}}}, func(c state.Change, known bool) {
		if c.Code == state.OK && known {
			h.s.Moves++
		}
		if !posix {
			h.table.Unpin(n.Ino)
		}
	})
}

// replaceFile renames a file over another one. It blocks new locks on both files in the meantime
// (see Table.Pin), unless the rename has POSIX semantics, which let their locks survive. A rename
// that involves a slot or a fenced file never gets POSIX semantics.
func (p *proc) replaceFile(n *state.Node, posix bool) {
	h := p.h
	over := p.randomNode()
	if over == nil || over == n || n.Dir || over.Dir || n.Name == "slow" || over.Name == "slow" {
		return
	}
	posix = posix && !h.view.LocksProtectName(n) && !h.view.LocksProtectName(over) && !h.namesFile(over)
	if !posix && !h.table.Pin(n.Ino) {
		return
	}
	if !posix && !h.table.Pin(over.Ino) {
		h.table.Unpin(n.Ino)
		return
	}
	p.propose(&statepb.Command{Op: &statepb.Command_Rename{Rename: &statepb.Rename{
		Parent: n.Parent, Name: p.randomName(n), NewParent: over.Parent, NewName: p.randomName(over), Posix: posix, Ino: n.Ino,
	}}}, func(c state.Change, known bool) {
		if c.Code == state.OK && known {
			h.s.Replaced++
		}
		if !posix {
			h.table.Unpin(n.Ino)
			h.table.Unpin(over.Ino)
		}
	})
}

// setEphemeral randomly sets or clears the ephemeral attribute of a directory.
func (p *proc) setEphemeral() {
	dir := p.randomDir()
	value := strconv.Itoa(p.h.s.rng.IntN(2))
	p.propose(&statepb.Command{Op: &statepb.Command_SetXattr{SetXattr: &statepb.SetXattr{
		Ino: dir, Name: []byte(state.XattrEphemeral), Value: []byte(value),
	}}}, nil)
}
