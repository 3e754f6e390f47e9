// This file completes pending commands, either when the host applies the entry that contains them
// or when a snapshot shows that it has skipped that entry.

package lockd

import "github.com/lockfs/lockfs/lockd/state"

// deliverResult completes the command that a CommandDone change refers to. Earlier commands that
// are still pending fail with errResultMissed, because their results were in entries that this host
// skipped.
func (p *proposer) deliverResult(c *state.Change) {
	var q *commandQueue
	switch {
	case p.queue != nil && p.queue.Session() == c.Session:
		q = p.queue
		p.remote.noteResult(c.Seq)
	case p.isFormerSession(c.Session):
		q = p.formerQueue
	default:
		return
	}
	for x := q.First(); x != nil && x.Seq < c.Seq; x = q.First() {
		q.TakeCompleted(x.Seq).Finish(Result{Session: q.Session()}, errResultMissed)
	}
	if x := q.TakeCompleted(c.Seq); x != nil {
		x.Finish(Result{Index: c.Index, Ino: c.Ino, Generation: c.Generation, Code: c.Code, Session: c.Session}, nil)
	}
}

// resendAll proposes the session's pending commands again. This is necessary after a command has
// gone missing, because the state rejects commands that arrive out of sequence.
func (p *proposer) resendAll(session uint64) {
	if p.queue != nil && p.queue.Session() == session {
		p.queue.ResendAll()
	}
}

// restore reconciles the pending commands with a snapshot. It calls onEnded for the current and for
// the former session, if the snapshot lacks them.
func (p *proposer) restore(v *state.View, onEnded func(session uint64)) {
	for _, q := range []*commandQueue{p.queue, p.formerQueue} {
		if q != nil && !p.restoreQueue(q, v) {
			onEnded(q.Session())
		}
	}
}

// restoreQueue reconciles q with a snapshot, and reports whether the queue's session still exists.
// Commands that the snapshot already covers fail with errResultMissed, because their results are
// unknown. The rest are proposed again, in case the state has rejected them as out of sequence. A
// snapshot does not show such rejections.
func (p *proposer) restoreQueue(q *commandQueue, v *state.View) (exists bool) {
	s, exists := v.Session(q.Session())
	if !exists {
		for x := range q.All() {
			// The command may or may not have been applied before the session ended.
			x.Finish(Result{Session: q.Session()}, errResultMissed)
		}
		q.Clear()
		return false
	}
	for x := q.First(); x != nil && x.Seq <= s.Seq; x = q.First() {
		q.TakeCompleted(x.Seq).Finish(Result{Session: q.Session()}, errResultMissed)
	}
	q.ResendAll()
	return true
}

// failAll fails all pending commands with err: those of the current session, those of a lost one,
// and those waiting for a session.
func (p *proposer) failAll(err error) {
	for _, x := range p.sessionlessCommands {
		x.Finish(Result{}, err)
	}
	p.sessionlessCommands = nil
	for _, q := range []*commandQueue{p.queue, p.formerQueue} {
		if q != nil {
			for x := range q.All() {
				x.Finish(Result{}, err)
			}
		}
	}
	p.queue, p.formerQueue = nil, nil
}

// originOf returns the Call.Origin of the caller that is waiting for the given command, or nil if
// there is no such caller.
func (p *proposer) originOf(session, seq uint64) any {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.queue == nil || p.queue.Session() != session {
		return nil
	}
	if x := p.queue.Find(seq); x != nil && x.IsAwaited() {
		return x.Origin
	}
	return nil
}

// committingLock returns the local lock under which a value was committed, or nil if there is none.
// The change c describes the commit, and the rest slice holds the later changes of the same entry.
// They include the result of the commit command, whose sequence number leads to the pending command
// and its lock.
func (p *proposer) committingLock(c *state.Change, rest []state.Change) *Lock {
	if p.queue == nil || c.Session != p.queue.Session() || p.queue.Len() == 0 {
		return nil
	}
	for i := range rest {
		if rest[i].Kind == state.CommandDone && rest[i].Session == c.Session {
			if x := p.queue.First(); x.Seq == rest[i].Seq {
				return x.Lock
			}
			return nil
		}
	}
	return nil
}
