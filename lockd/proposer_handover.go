// This file is the proposer's part of a reload.

package lockd

import "github.com/lockfs/lockfs/lockd/internal/pending"

// isBusy reports whether an entry is being proposed, or commands that bypass the queue are waiting.
func (p *proposer) isBusy() bool { return len(p.control) > 0 || p.isProposing.Load() }

// hasCommandsOutsideSession reports whether any command belongs to a lost session or to the next.
func (p *proposer) hasCommandsOutsideSession() bool {
	return p.formerQueue != nil || len(p.sessionlessCommands) > 0
}

// hasAwaitedCommands reports whether this process has to see the result of any command of the
// current session.
func (p *proposer) hasAwaitedCommands() bool {
	for x := range p.queue.All() {
		if x.IsAwaited() || x.OnLateResult != nil {
			return true
		}
	}
	return false
}

func (p *proposer) exportTo(x *Handover) {
	x.NextSeq = p.queue.NextSeq()
	for c := range p.queue.All() {
		if c.Unencoded != nil {
			p.addProcessNames(c.Unencoded, make(map[uint32][]byte))
			c.Body = pending.EncodeCommand(c.Unencoded)
			c.Unencoded = nil
		}
		x.Commands = append(x.Commands, CommandHandover{c.Seq, c.Body})
	}
}

func (p *proposer) importFrom(x *Handover) {
	var list []*pendingCommand
	for _, c := range x.Commands {
		list = append(list, &pendingCommand{Internal: true, Seq: c.Seq, Body: c.Body})
	}
	p.queue = pending.RestoreQueue(x.Session, x.NextSeq, list)
	p.noteHandled(p.View().Index())
}

// abandon drops all commands, because the new daemon proposes them.
func (p *proposer) abandon() {
	p.queue = nil
	p.control = nil
	p.sessionlessCommands = nil
}
