// How the release of an ephemeral file shares a log entry with the host's next command.

package lockd

import (
	"errors"
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// lazyReleaseDelay is how long a lazy release waits for another command.
const lazyReleaseDelay = 10 * time.Millisecond

// lazyReleases delays the release that deletes an empty ephemeral file, so that a lock per key
// costs one log entry instead of two. A lazy release has its place in the queue like any command,
// but causes no entry by itself. It is proposed with the next other command, when any lock of this
// host is recalled, or after lazyReleaseDelay.
//
// This cannot affect safety. The table counts a lock as released from the moment it proposes that,
// and the commands keep their order, so the delay is indistinguishable from a slow log. Programs on
// this host must not see the file after its release, which is what AwaitLazyReleases is for.
//
// It is guarded by core.mu, and belongs to the queue of the current session.
type lazyReleases struct {
	first, last uint64        // the numbers of the latest run of lazy releases; 0: none may wait
	timer       *time.Timer   // ends the wait of that run
	pending     []lazyRelease // oldest first; may start with answered ones
}

type lazyRelease struct {
	seq       uint64
	file, dir uint64
	queuedAt  int64
}

// mayBeLazy returns the file that a command of the table releases, if nobody else can be waiting
// for that: the file is ephemeral and has no value, and no other host holds or requests a lock on
// it. Otherwise it returns nil.
func mayBeLazy(v *state.View, session uint64, op *statepb.Release) *state.Node {
	if op == nil || queue.Mode(op.Keep) != queue.None {
		return nil
	}
	n := v.Node(op.Ino)
	if n == nil || n.Dir || n.IsUnlinked() || len(n.Value) > 0 || !v.Node(n.Parent).Ephemeral {
		return nil
	}
	for l := range v.HostLocks(n.Ino) {
		if l.Session != session {
			return nil
		}
	}
	for range v.Ranges(n.Ino) {
		return nil
	}
	return n
}

// delayIfLazy is called for each command of the table, right after it was queued.
func (p *proposer) delayIfLazy(cmd *statepb.Command) {
	n := mayBeLazy(p.View(), cmd.Session, cmd.GetRelease())
	if n == nil {
		return
	}
	z := &p.lazy
	z.pending = append(p.pendingLazyReleases(), lazyRelease{seq: cmd.Seq, file: n.Ino, dir: n.Parent, queuedAt: p.cfg.Now()})
	if z.first != 0 && z.last == cmd.Seq-1 && z.first >= p.queue.FirstUnproposedSeq() {
		z.last = cmd.Seq
		return
	}
	z.first, z.last = cmd.Seq, cmd.Seq
	if z.timer != nil {
		z.timer.Reset(lazyReleaseDelay)
		return
	}
	z.timer = time.AfterFunc(lazyReleaseDelay, func() {
		p.mu.Lock()
		defer p.unlock()
		z.stopDelaying()
	})
}

// stopDelaying lets the lazy releases that are queued cause an entry.
func (z *lazyReleases) stopDelaying() { z.first, z.last = 0, 0 }

// shouldDelay reports whether all commands that wait in a queue are lazy releases that may go on
// waiting.
func (z *lazyReleases) shouldDelay(q *commandQueue) bool {
	return z.first != 0 && z.first <= q.FirstUnproposedSeq() && z.last == q.NextSeq()-1
}

// pendingLazyReleases drops the lazy releases that were answered, and returns the rest.
func (p *proposer) pendingLazyReleases() []lazyRelease {
	z := &p.lazy
	for len(z.pending) > 0 && (p.queue == nil || p.queue.HasResult(z.pending[0].seq)) {
		z.pending = z.pending[1:]
	}
	return z.pending
}

// findLazyRelease returns the latest unanswered lazy release of a file, or of any file in a
// directory.
func (h *Host) findLazyRelease(ino uint64) (lazyRelease, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, r := range slices.Backward(h.proposer.pendingLazyReleases()) {
		if r.file == ino || r.dir == ino {
			return r, true
		}
	}
	return lazyRelease{}, false
}

// IsReleasingLazily reports whether this host has released an ephemeral file that its view still
// shows. Every command that is executed from now on is applied after that release.
func (h *Host) IsReleasingLazily(file uint64) bool {
	_, found := h.findLazyRelease(file)
	return found
}

// AwaitLazyReleases proposes the lazy release of a file, or those of the files in a directory, and
// waits until they are applied. Without a quorum it gives up Config.OpTimeout after the release,
// and the fate of the files is unknown. It returns false if the caller is interrupted.
func (h *Host) AwaitLazyReleases(c *Call, ino uint64) bool {
	r, found := h.findLazyRelease(ino)
	if !found {
		return true
	}
	left := h.cfg.OpTimeout - time.Duration(h.cfg.Now()-r.queuedAt)
	if left <= 0 {
		return true
	}
	_, err := h.proposer.execute(c, newBarrier(), &pendingCommand{}, waitLimits{timeout: left, cancel: c.Done()})
	return !errors.Is(err, ErrInterrupted)
}
