package lockd

import (
	"testing"

	"github.com/lockfs/lockfs/lockd/state"
)

func TestCommandsOfALostSessionFailOrMoveToTheNext(t *testing.T) {
	const lost, next = 1, 2
	p := newTestCore().newProposer()
	p.startQueue(lost)
	applied := &pendingCommand{}
	tiedToSession := &pendingCommand{Session: lost}
	independent := &pendingCommand{}
	for _, x := range []*pendingCommand{applied, tiedToSession, independent} {
		x.Await()
		p.queueCommand(x)
	}
	p.queueInternal(newBarrier())

	// Until the state has ended the session, its commands can still be applied.
	p.retireQueue()
	p.deliverResult(&state.Change{Kind: state.CommandDone, Session: lost, Seq: applied.Seq, Index: 7})
	if res, err := applied.Result(); res.Index != 7 || err != nil {
		t.Errorf("result of the applied command = %+v, %v, want index 7", res, err)
	}

	p.resolveFormerQueue()
	p.startQueue(next)
	p.queueSessionlessCommands()
	if _, err := tiedToSession.Result(); err != ErrLost {
		t.Errorf("error of the command that needs its session = %v, want ErrLost", err)
	}
	if p.pendingCount() != 1 || p.queue.First() != independent || independent.Seq != 1 {
		t.Errorf("the next session has %d commands, want only the independent one", p.pendingCount())
	}
}
