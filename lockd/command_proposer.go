package lockd

import (
	"cmp"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/pending"
	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

type (
	pendingCommand = pending.Command[*Lock]
	commandQueue   = pending.Queue[*Lock]
)

// proposer numbers the commands of this host's session and hands them to the log, in order and
// several in one entry. The commands wait in a [pending.Queue] until the state answers them, see
// command_answers.go.
type proposer struct {
	*core
	table   *table.Table
	session *session
	remote  *remoteNotices

	wake         chan struct{} // wakes run; holds one token
	pendingBytes atomic.Int64  // length of all commands for which callers wait
	windows      userWindows
	isProposing  atomic.Bool // an entry is being encoded and handed to the log

	// Guarded by core.mu.
	queue *commandQueue // of the present session; nil: there is none
	// of a session that is lost here but may not have ended in the state; nil: there is none
	formerQueue *commandQueue
	// commands that open or end sessions; they have no answer and are repeated until they work
	control             []*statepb.Command
	sessionlessCommands []*pendingCommand   // commands for the next session
	commitCounts        map[*Lock]int       // the running calls of Host.executeUnderLock
	reads               []*linearizableRead // that have their index
	handledIndex        uint64              // see noteHandled
	lazy                lazyReleases
}

// run is the goroutine that proposes entries.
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

// hasWork reports whether an entry can be proposed now.
func (p *proposer) hasWork() bool {
	return len(p.control) > 0 || p.canProposeQueued()
}

func (p *proposer) canProposeQueued() bool {
	return p.queue != nil && p.queue.CanPropose() && !p.lazy.shouldDelay(p.queue)
}

// proposeEntry hands one entry to the log. It returns false if there is nothing to propose.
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
		// the ticker repeats what did not work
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

// handleProposalResult is called when the proposal of an entry has ended. start is the time at which it was
// proposed.
func (p *proposer) handleProposalResult(q *commandQueue, start int64, err error) {
	took := time.Duration(p.cfg.Now() - start)
	p.mu.Lock()
	if err == nil {
		p.counts.Proposal.add(took)
	} else {
		p.counts.Failed++
	}
	if pause := q.EntryDone(err); pause > 0 {
		p.runAfter(pause, func() {
			p.mu.Lock()
			q.FinishBackoff()
			p.unlock()
		})
	}
	p.unlock()
}

// queueCommand appends a command to the queue, or keeps it for the next session if there is none.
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

// queueInternal queues a command for which no caller waits. It makes sense in the present session
// only; without one it is dropped. The session and number of the command are set, since the table
// recognizes the answers to its own commands by them.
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
		x.Unencoded = cmd // it gets the name of a process
	} else {
		x.Body = pending.EncodeCommand(cmd)
	}
	p.queue.Add(x)
	cmd.Session, cmd.Seq = p.queue.Session(), x.Seq
	p.delayIfLazy(cmd)
}

// addLimits puts this host's limits of locks into a command for a lock that the state counts.
func (p *proposer) addLimits(cmd *statepb.Command) {
	if !p.View().HasUserLimits() {
		return
	}
	userLimit := uint64(p.cfg.Limits.UserLocks)
	switch op := cmd.Op.(type) {
	case *statepb.Command_Persist:
		op.Persist.Limit, op.Persist.UserLimit = uint64(p.cfg.Limits.Locks), userLimit
	case *statepb.Command_RangeLock:
		op.RangeLock.UserLimit = userLimit
	case *statepb.Command_RangeUnlock:
		op.RangeUnlock.UserLimit = userLimit
	}
}

// queueControl queues a command that opens or ends a session, or that is of a former session.
func (p *proposer) queueControl(cmd *statepb.Command) { p.control = append(p.control, cmd) }

// withdraw removes a command whose caller has given up. A command that was never proposed will then
// not be applied; one that was proposed may be. The numbers of a session must have no gap, so a
// barrier takes its place.
func (p *proposer) withdraw(x *pendingCommand) {
	if p.removeSessionlessCommand(x) || p.queue == nil {
		return
	}
	p.queue.Replace(x, &pendingCommand{Internal: true, OnLateResult: x.OnLateResult, Body: pending.EncodeCommand(&statepb.Command{
		TimeUnixNs: p.wallTime().UnixNano(),
		Op:         &statepb.Command_Barrier{Barrier: &statepb.Barrier{}},
	})})
}

// removeSessionlessCommand removes a command that waits for a session, and reports whether it did.
func (p *proposer) removeSessionlessCommand(x *pendingCommand) bool {
	i := slices.Index(p.sessionlessCommands, x)
	if i < 0 {
		return false
	}
	p.sessionlessCommands = slices.Delete(p.sessionlessCommands, i, i+1)
	return true
}

// startQueue starts the queue of a new session.
func (p *proposer) startQueue(id uint64) { p.queue = pending.NewQueue[*Lock](id) }

// queueSessionlessCommands queues the commands that waited for a session.
func (p *proposer) queueSessionlessCommands() {
	list := p.sessionlessCommands
	p.sessionlessCommands = nil
	for _, x := range list {
		p.queueCommand(x)
	}
}

// retireQueue keeps the queue of a lost session, since its commands may still be answered until the
// session ends in the state.
func (p *proposer) retireQueue() {
	if p.formerQueue != nil {
		p.resolveFormerQueue()
	}
	p.formerQueue, p.queue = p.queue, nil
	p.lazy = lazyReleases{timer: p.lazy.timer}
}

// resolveFormerQueue is called once the former session has ended in the state: what is not answered was
// not applied. Commands that need the locks of that session fail, the others are proposed again in
// the next session.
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

// isFormerSession reports whether a session is lost here and still has unanswered commands.
func (p *proposer) isFormerSession(id uint64) bool {
	return p.formerQueue != nil && p.formerQueue.Session() == id
}

// queueNotices queues a Tell command and returns its number. Unlike other commands it is not
// preceded by the collected notices.
func (p *proposer) queueNotices(cmd *statepb.Command) (seq uint64) {
	x := &pendingCommand{Internal: true, Unencoded: cmd}
	p.queue.Add(x)
	return x.Seq
}

// hasSession reports whether there is a session whose queue takes commands.
func (p *proposer) hasSession() bool { return p.queue != nil }

// hasResult reports whether the command with a number has been answered in the present session.
// For the number 0 it returns true.
func (p *proposer) hasResult(seq uint64) bool { return p.queue.HasResult(seq) }

// lastSeq returns the number of the last command of the present session, 0 if there is none.
func (p *proposer) lastSeq() uint64 {
	if p.queue == nil {
		return 0
	}
	return p.queue.NextSeq() - 1
}

// hasPending reports whether a command of the present session is not answered yet.
func (p *proposer) hasPending() bool { return p.queue != nil && p.queue.Len() > 0 }

// pendingCount returns the number of commands that are not answered yet.
func (p *proposer) pendingCount() int {
	n := len(p.sessionlessCommands)
	if p.queue != nil {
		n += p.queue.Len()
	}
	return n
}

// addProcessNames fills in the names of processes in a command that shows them to other hosts. It
// reads /proc, so the caller does not hold the mutex, unless the host is suspended. names keeps the
// results for the other commands of the entry.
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
