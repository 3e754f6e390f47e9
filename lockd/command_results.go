// A host's command is answered here: when the host applies the entry that contains the command, or
// learns from a snapshot that it has missed that entry.

package lockd

import "github.com/lockfs/lockfs/lockd/state"

// deliverResult ends the command that the change answers. Commands with lower numbers end with
// errAnswerMissed, since their answers were in entries that this host has not applied.
func (p *proposer) deliverResult(c *state.Change) {
	q := p.queue
	if q == nil || q.Session() != c.Session {
		if q = p.formerQueue; q == nil || q.Session() != c.Session {
			return
		}
	}
	for x := q.First(); x != nil && x.Seq < c.Seq; x = q.First() {
		q.TakeCompleted(x.Seq).Finish(Result{Session: q.Session()}, errResultMissed)
	}
	if x := q.TakeCompleted(c.Seq); x != nil {
		x.Finish(Result{Index: c.Index, Ino: c.Ino, Generation: c.Generation, Code: c.Code, Session: c.Session}, nil)
	}
}

// resendAll proposes the unanswered commands again: the state has found a gap in their numbers, and
// has refused all commands after the gap.
func (p *proposer) resendAll(session uint64) {
	if p.queue != nil && p.queue.Session() == session {
		p.queue.ResendAll()
	}
}

// restore ends the commands of a queue that were answered before a snapshot was taken: their
// answers are not known. The rest is proposed again, since the state may have met a gap in the
// numbers and refused them. It reports whether the session of the queue still exists.
func (p *proposer) restore(q *commandQueue, v *state.View) (exists bool) {
	s, exists := v.Session(q.Session())
	if !exists {
		for x := range q.All() {
			// it may have been applied before the session ended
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

// failAll ends all waits for an answer with an error.
func (p *proposer) failAll(err error) {
	for _, x := range p.sessionlessCommands {
		x.Finish(Result{}, err)
	}
	p.sessionlessCommands = nil
	if p.queue != nil {
		for x := range p.queue.All() {
			x.Finish(Result{}, err)
		}
		p.queue = nil
	}
}

// originOf returns the Call.Origin of the caller that waits for the answer to a command, nil if no
// caller does.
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

// committingLock returns the lock whose commit made a change, nil if it is not a lock of this host.
// rest are the changes that follow in the entry: the next answer to this session is the answer to
// the commit.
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
