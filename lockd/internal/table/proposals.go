package table

import (
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// pendingCommand is a proposed command whose result has not arrived yet. Any host lock that it
// lowers counts as lowered from the moment it is proposed.
type pendingCommand struct {
	command *statepb.Command
	steps   []commandStep

	changesRecord bool              // it changes a persistent lock's record
	grant         *unpersistedGrant // the grant that waits for the result, or nil
	tryLock       *Lock             // the try-lock that an AskInUse is for, or nil
}

// commandStep records how a pending command affects one resource. When the result arrives, the
// table uses it to update the resource's counts of pending commands, such as
// hostLock.pendingLowers.
type commandStep struct {
	resource *resource
	// lock is the local request that this step was proposed for. It is nil if the command only
	// lowers the host lock, or was proposed before a reload.
	lock          *Lock
	isRaise       bool
	isNullRequest bool // it requests NL in addition to a waiting raise
	setsRemovable bool // see removal_permission.go
}

// propose adds a command to the output and tracks it until its result arrives.
func (t *Table) propose(pending pendingCommand) {
	t.pendingCommands = append(t.pendingCommands, pending)
	t.output.Proposals = append(t.output.Proposals, pending.command)
}

// proposeRaise asks the cluster for a stronger host lock on r, on behalf of a waiting request. The
// use parameter is the combined mode of the local locks, and need is the mode to ask for. If the
// request is for something below r, the same command may also raise host locks further down the
// tree.
func (t *Table) proposeRaise(r *resource, use, need queue.Mode, head queue.Entry[*Lock]) {
	l := head.Holder
	var builder acquireBuilder
	builder.addStep(r, l, use, need, head.Convert)
	t.addNextSteps(l, r, &builder)

	pending := builder.command()
	pending.command.GetAcquire().Pid = l.PID
	t.propose(pending)
	for _, s := range builder.steps {
		s.resource.q.SetCeiling(t.ceilingOf(s.resource)) // lowering the ceiling cannot grant anything
	}
}

// addNextSteps saves round trips when l requests a resource below the directory r. It extends an
// Acquire command to raise the host locks on the rest of the path as well. The command goes no
// further than the first resource where a local lock or request would block l.
func (t *Table) addNextSteps(l *Lock, r *resource, a *acquireBuilder) {
	below := false
	for _, s := range t.requestPath(l) {
		if s == r {
			below = true
			continue
		}
		mode := l.modeAt(s)
		if !below || s.host.effectiveMode().Covers(mode) || s.host.raiseMode.Covers(mode) {
			continue
		}
		use := s.q.GroupMode()
		hasEarlierRequest := s.host.raiseMode != queue.None || s.q.WaiterCount() > 0
		isPinnedOrAdopting := s.pins > 0 || s.adoptions > 0
		if hasEarlierRequest || isPinnedOrAdopting || !queue.Compatible(use, mode) {
			return
		}
		t.removeIdle(s)
		a.addStep(s, l, use, queue.Join(use, mode), t.convertsAt(l, s))
	}
}

// proposeLower proposes to lower r's host lock to the given mode, or to release it if that mode is
// None. The table treats the lock as lowered immediately.
func (t *Table) proposeLower(r *resource, keep queue.Mode) {
	r.host.keptMode = keep
	r.host.pendingLowers++
	cmd := &statepb.Command{Op: &statepb.Command_Release{Release: &statepb.Release{Ino: r.ino, Keep: uint32(keep)}}}
	t.propose(pendingCommand{command: cmd, steps: []commandStep{{resource: r}}})
	t.gate.forgetObstaclesAt(r.ino) // a request may queue for it again; see obstacleToEntry
	r.q.SetCeiling(t.ceilingOf(r))  // lowering the ceiling cannot grant anything
}

// proposeCancel asks the cluster to cancel this host's waiting request for r. It is called when
// that request is stale (see dropStaleRaise) and no new one replaces it.
func (t *Table) proposeCancel(r *resource) {
	t.propose(pendingCommand{command: &statepb.Command{Op: &statepb.Command_Cancel{Cancel: &statepb.Cancel{Ino: r.ino}}}})
}

// acquireBuilder builds an Acquire command, which has one statepb.Step for each host lock that it
// raises.
type acquireBuilder struct {
	pbSteps []*statepb.Step
	steps   []commandStep
}

// addStep makes the Acquire command under construction raise r's host lock for the request l. It
// also marks that host lock as being raised. The use parameter is the combined mode of the local
// locks, and want is the mode to ask for. If convert is true, the state treats the step as a
// conversion.
func (a *acquireBuilder) addStep(r *resource, l *Lock, use, want queue.Mode, convert bool) {
	flags := l.Flags & queue.IntentMask
	if r == l.resource {
		flags = l.Flags & queue.AcquireMask
	}
	if l.isTryLock() {
		flags |= queue.Try
	}
	r.host.raiseMode = want
	r.host.raiseWaiter = l
	r.host.raiseIsTryLock = l.isTryLock()
	r.host.raiseIsConversion = convert
	r.host.keptMode = use
	r.host.pendingLowers++
	r.host.pendingRaises++
	a.pbSteps = append(a.pbSteps, &statepb.Step{Ino: r.ino, Keep: uint32(use), Want: uint32(want), Flags: uint32(flags), Convert: convert})
	a.steps = append(a.steps, commandStep{resource: r, lock: l, isRaise: true})
}

func (a *acquireBuilder) command() pendingCommand {
	return pendingCommand{command: &statepb.Command{Op: &statepb.Command_Acquire{Acquire: &statepb.Acquire{Steps: a.pbSteps}}}, steps: a.steps}
}

// applyResult processes the result of the oldest pending command. It ignores results of commands
// that the table did not propose.
func (t *Table) applyResult(c state.Change) {
	if len(t.pendingCommands) == 0 || t.pendingCommands[0].command.Seq == 0 || t.pendingCommands[0].command.Seq != c.Seq {
		return
	}
	pending := t.pendingCommands[0]
	t.pendingCommands[0] = pendingCommand{}
	t.pendingCommands = t.pendingCommands[1:]

	// The state applies the steps in order and stops at the first that it cannot grant.
	stopped := false
	for _, s := range pending.steps {
		r := s.resource
		t.markDirty(r)
		if s.isNullRequest {
			r.host.nullRequested = false
			t.failRefusedRequest(s.lock, r, c.Code)
			continue
		}
		if s.setsRemovable {
			r.recall.handleRemovableResult()
			continue
		}

		r.host.pendingLowers--
		if !s.isRaise {
			continue
		}
		r.host.pendingRaises--
		refusedHere := !stopped && c.Code != state.OK && c.Ino == r.ino
		stopped = stopped || refusedHere
		if refusedHere && c.Code == state.Waiting {
			continue
		}
		if r.host.pendingRaises == 0 {
			r.host.raiseMode, r.host.raiseWaiter = queue.None, nil
		}
		if refusedHere {
			t.failRefusedRequest(s.lock, r, c.Code)
		}
	}

	if pending.grant != nil {
		t.finishPersisting(pending, c.Code)
	}
	if pending.tryLock != nil {
		t.applyInUseQueryResult(pending.tryLock, pending.command.GetAskInUse().Ino, c.Code == state.Busy)
	}
	t.processChanges()
}

// failRefusedRequest passes the state's refusal to raise r's host lock on to the local request l.
// It does nothing if l is nil, which can happen after a reload.
func (t *Table) failRefusedRequest(l *Lock, r *resource, code state.Code) {
	if l == nil || !l.IsWaiting() || !l.resource.isAtOrBelow(r) {
		return
	}
	switch code {
	case state.Busy:
		if l.isTryLock() {
			t.refuseRequest(l, Busy)
		}
	case state.TooMany:
		t.refuseRequest(l, NoLocks)
	case state.NotFound:
		t.refuseRequest(l, NotFound)
	}
}
