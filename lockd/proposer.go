package lockd

import (
	"cmp"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/pending"
	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/quota"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

type (
	pendingCommand = pending.Command[*Lock]
	commandQueue   = pending.Queue[*Lock]
)

// proposerHost is what proposer needs from the Host.
type proposerHost interface {
	unlock()
	holdUntilApplied(l *Lock, cmd *statepb.Command) <-chan struct{}
}

// proposer assigns sequence numbers to this host's commands and proposes them to the log in order,
// batching several into one entry. Commands stay in a [pending.Queue] until their results arrive;
// see proposer_results.go.
type proposer struct {
	*core
	host    proposerHost
	table   *table.Table
	session *session
	remote  *remoteNotices

	wake         chan struct{} // wakes the run goroutine; capacity 1
	pendingBytes atomic.Int64  // total size of the commands that callers are waiting for
	windows      userWindows
	isProposing  atomic.Bool // an entry is being encoded and handed to the log

	// Guarded by core.mu.
	queue *commandQueue // the current session's commands; nil without a session
	// formerQueue holds the pending commands of a lost session, or is nil. The state may not have
	// expired that session yet.
	formerQueue *commandQueue
	// control holds commands that bypass the queue, such as those that open or close a session.
	// They have no result, and are not resent automatically.
	control             []*statepb.Command
	sessionlessCommands []*pendingCommand   // commands waiting for a session to open
	commitCounts        map[*Lock]int       // in-flight Host.executeUnderLock calls per lock
	reads               []*linearizableRead // reads waiting for their index to be applied
	handledIndex        uint64              // last log entry that the host has fully handled
	lazy                lazyReleases
}

// run is the proposer's goroutine. It proposes entries until the host stops.
func (p *proposer) run() {
	defer p.goroutines.Done()
	for {
		select {
		case <-p.stopped:
			return
		case <-p.wake:
		}
		for p.proposeEntry() {
		}
	}
}

// wakeUp makes the run goroutine look for work. It needs no mutex.
func (p *proposer) wakeUp() { wake(p.wake) }

// hasWork reports whether an entry can be proposed now.
func (p *proposer) hasWork() bool {
	return len(p.control) > 0 || p.canProposeQueued()
}

func (p *proposer) canProposeQueued() bool {
	return p.queue != nil && p.queue.CanPropose() && !p.lazy.shouldDelay(p.queue)
}

// proposeEntry proposes one log entry. It returns false if there was nothing to propose.
func (p *proposer) proposeEntry() bool {
	p.mu.Lock()
	p.isProposing.Store(true)
	defer func() {
		p.isProposing.Store(false)
		p.noteProgress()
	}()

	control := p.control
	p.control = nil
	if len(control) > 0 {
		p.mu.Unlock()
		// Errors are ignored: the ticker keeps retrying until a session is open.
		p.cfg.Log.Propose(state.EncodeEntry(control), func(error) {})
		return true
	}

	p.remote.flushDue()
	if !p.canProposeQueued() {
		p.mu.Unlock()
		return false
	}

	q := p.queue
	commands := q.TakeForEntry()
	p.counts.Entries++
	p.counts.Commands += uint64(len(commands))
	p.mu.Unlock()

	// Looking up process names reads /proc, so it is done without the mutex.
	names := make(map[uint32][]byte)
	for _, x := range commands {
		if x.Unencoded != nil {
			p.addProcessNames(x.Unencoded, names)
			x.Body, x.Unencoded = pending.EncodeCommand(x.Unencoded), nil
		}
	}

	start := p.cfg.Now()
	p.cfg.Log.Propose(q.EncodeEntry(commands, p.View().Level()), func(err error) { p.handleProposalResult(q, start, err) })
	return true
}

// handleProposalResult records the outcome and latency of a proposal, given its start time. After a
// failure, the queue backs off before it proposes its commands again.
func (p *proposer) handleProposalResult(q *commandQueue, start int64, err error) {
	took := time.Duration(p.cfg.Now() - start)
	disk, hasDisk := p.cfg.Log.(DiskLog)
	isDiskSlow := hasDisk && disk.HasSlowSyncs()

	p.mu.Lock()
	q.SetDiskSlow(isDiskSlow)
	if err == nil {
		p.counts.Proposal.add(took)
	} else {
		p.counts.Failed++
	}
	if pause := q.EntryDone(err); pause > 0 {
		p.runAfter(pause, func() {
			p.mu.Lock()
			q.FinishBackoff()
			p.host.unlock()
		})
	}
	p.host.unlock()
}

// queueCommand appends a command to the current session's queue. If there is no session, it saves
// the command for the next session, unless the command is internal (see queueInternal).
func (p *proposer) queueCommand(x *pendingCommand) {
	if p.queue == nil {
		if !x.Internal {
			p.sessionlessCommands = append(p.sessionlessCommands, x)
		}
		return
	}
	p.remote.flush()
	p.queue.Add(x)
}

// queueInternal queues a command that no caller waits for. Such a command is valid only in the
// current session, and is dropped if there is none. queueInternal sets cmd.Session and cmd.Seq,
// which the table uses to recognize the results of its own commands.
func (p *proposer) queueInternal(cmd *statepb.Command) {
	if p.queue == nil {
		return
	}
	if cmd.TimeUnixNs == 0 {
		cmd.TimeUnixNs = p.wallTime().UnixNano()
	}

	p.remote.flush()
	x := &pendingCommand{Internal: true}
	if cmd.GetAcquire() != nil || cmd.GetPersist() != nil || cmd.GetAdopt() != nil {
		p.addLimits(cmd)
		x.Unencoded = cmd // encoded later, once the process name has been looked up
	} else {
		x.Body = pending.EncodeCommand(cmd)
	}

	p.queue.Add(x)
	cmd.Session, cmd.Seq = p.queue.Session(), x.Seq
	p.delayIfLazy(cmd)
}

// queueTogether queues two small internal commands that start a new log entry, so that its size
// limit and step budget cannot separate them.
func (p *proposer) queueTogether(first, second *statepb.Command) {
	if p.queue == nil {
		return
	}
	p.queueInternal(first)
	p.queue.Find(first.Seq).StartsEntry = true
	p.queueInternal(second)
}

// addLimits copies this host's lock limits into a persistent-lock or byte-range command, because
// the state enforces the limits for those locks.
func (p *proposer) addLimits(cmd *statepb.Command) {
	userLimit := uint64(p.cfg.Limits.UserLocks)
	switch op := cmd.Op.(type) {
	case *statepb.Command_Persist:
		v := p.View()
		op.Persist.Limit = uint64(p.cfg.Limits.Locks)
		limit := quota.Limit{Total: cmp.Or(op.Persist.Limit, v.Limits().HostLocks), PerUser: userLimit}
		used := quota.Use{Total: uint64(v.PersistentLockCount()), ByUser: uint64(v.UsageOf(op.Persist.Holder.GetUid()).PersistentLocks)}
		op.Persist.UserLimit = limit.LeavingRoom(used).PerUser
	case *statepb.Command_RangeLock:
		// The total is this host's, whereas the state counts a user's ranges on all hosts.
		v := p.View()
		s, _ := v.Session(p.session.loadID())
		limit := quota.Limit{Total: v.Limits().Ranges, PerUser: userLimit}
		used := quota.Use{Total: s.Ranges, ByUser: uint64(v.UsageOf(op.RangeLock.Uid).Ranges)}
		op.RangeLock.UserLimit = limit.LeavingRoom(used).PerUser
	case *statepb.Command_RangeUnlock:
		op.RangeUnlock.UserLimit = userLimit
	}
}

// queueControl queues a command that bypasses the current session's queue. Such a command either
// opens or closes a session, or lowers a host lock that a crashed daemon's session still holds (see
// lowerFormerLocks).
func (p *proposer) queueControl(cmd *statepb.Command) { p.control = append(p.control, cmd) }

// withdraw removes a command whose caller has stopped waiting. A session's sequence numbers must
// have no gaps, so a Barrier, which changes nothing, takes the command's place in the queue. If the
// command has already been proposed, it may still be applied.
func (p *proposer) withdraw(x *pendingCommand) {
	if p.removeSessionlessCommand(x) || p.queue == nil {
		return
	}
	p.queue.Replace(x, &pendingCommand{Internal: true, OnLateResult: x.OnLateResult, Body: pending.EncodeCommand(&statepb.Command{
		TimeUnixNs: p.wallTime().UnixNano(),
		Op:         &statepb.Command_Barrier{Barrier: &statepb.Barrier{}},
	})})
}

// removeSessionlessCommand removes x from the commands waiting for a session, and reports whether
// it was among them.
func (p *proposer) removeSessionlessCommand(x *pendingCommand) bool {
	i := slices.Index(p.sessionlessCommands, x)
	if i < 0 {
		return false
	}
	p.sessionlessCommands = slices.Delete(p.sessionlessCommands, i, i+1)
	return true
}

// startQueue creates the command queue for a new session.
func (p *proposer) startQueue(id uint64) { p.queue = pending.NewQueue[*Lock](id) }

// queueSessionlessCommands moves the commands that were waiting for a session into the new
// session's queue.
func (p *proposer) queueSessionlessCommands() {
	list := p.sessionlessCommands
	p.sessionlessCommands = nil
	for _, x := range list {
		p.queueCommand(x)
	}
}

// retireQueue sets aside the queue of a lost session. Its commands can still be applied, and
// produce results, until the session ends in the state.
func (p *proposer) retireQueue() {
	if p.formerQueue != nil {
		p.resolveFormerQueue()
	}
	p.formerQueue, p.queue = p.queue, nil
	p.lazy = lazyReleases{timer: p.lazy.timer}
}

// resolveFormerQueue settles the commands that were pending when this host lost its session. It is
// called once that session has ended in the state, so none of them can be applied anymore. A
// command that is valid only in that session fails with ErrLost. Any other is retried in the next
// session if its caller is still waiting.
func (p *proposer) resolveFormerQueue() {
	q := p.formerQueue
	p.formerQueue = nil
	for x := range q.All() {
		switch {
		case x.Internal || !x.IsAwaited():
		case x.Session != 0:
			x.Finish(Result{}, ErrLost)
		default:
			p.queueCommand(x)
		}
	}
}

// isFormerSession reports whether id is a session that this host has lost, but whose pending
// commands are still unresolved.
func (p *proposer) isFormerSession(id uint64) bool {
	return p.formerQueue != nil && p.formerQueue.Session() == id
}

// queueNotices queues a Tell command, which relays notices to other hosts, and returns its sequence
// number. Unlike queueInternal, it does not flush the buffered notices first.
func (p *proposer) queueNotices(cmd *statepb.Command) (seq uint64) {
	x := &pendingCommand{Internal: true, Unencoded: cmd}
	p.queue.Add(x)
	return x.Seq
}

// hasSession reports whether there is a session in which commands can be queued.
func (p *proposer) hasSession() bool { return p.queue != nil }

// hasResult reports whether the current session's command with the given sequence number has
// completed. It returns true if seq is 0.
func (p *proposer) hasResult(seq uint64) bool { return p.queue.HasResult(seq) }

// lastSeq returns the sequence number of the last command queued in the current session, or 0.
func (p *proposer) lastSeq() uint64 {
	if p.queue == nil {
		return 0
	}
	return p.queue.NextSeq() - 1
}

// hasPending reports whether any command of the current session is still awaiting its result.
func (p *proposer) hasPending() bool { return p.queue != nil && p.queue.Len() > 0 }

// pendingCount returns the number of commands awaiting a result, including those waiting for a
// session.
func (p *proposer) pendingCount() int {
	n := len(p.sessionlessCommands)
	if p.queue != nil {
		n += p.queue.Len()
	}
	return n
}

// addProcessNames fills in the process names in a command, so that other hosts can show them. The
// names map is a cache, keyed by PID.
//
// Reading /proc can be slow, so the caller must not hold the mutex unless the host is already
// stopped for a reload.
func (p *proposer) addProcessNames(cmd *statepb.Command, names map[uint32][]byte) {
	name := func(pid uint32) []byte {
		comm, ok := names[pid]
		if !ok && pid != 0 {
			comm = truncateComm(p.cfg.Processes.Comm(pid))
			names[pid] = comm
		}
		return comm
	}
	process := func(thread uint32) (uint32, []byte) {
		pid := cmp.Or(p.cfg.Processes.Tgid(thread), thread)
		return pid, name(pid)
	}

	switch op := cmd.Op.(type) {
	case *statepb.Command_Acquire:
		op.Acquire.Pid, op.Acquire.Comm = process(op.Acquire.Pid)
	case *statepb.Command_Persist:
		op.Persist.Holder.Pid, op.Persist.Holder.Comm = process(op.Persist.Holder.Pid)
	case *statepb.Command_Adopt:
		op.Adopt.Holder.Pid, op.Adopt.Holder.Comm = process(op.Adopt.Holder.Pid)
	case *statepb.Command_Tell:
		for _, t := range op.Tell.Told {
			if len(t.Comm) == 0 && (len(t.Host) == 0 || string(t.Host) == p.cfg.Name) {
				t.Comm = name(t.Pid)
			}
		}
	}
}
