// This file lets the release of an ephemeral file share a log entry with the host's next command.

package lockd

import (
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// lazyReleaseDelay is the longest that a lazy release waits to share a log entry with another
// command.
const lazyReleaseDelay = 10 * time.Millisecond

// lazyReleases delays the release that deletes an empty ephemeral file. A program that locks a new
// file for each item of work then needs one log entry per file instead of two. A lazy release is
// queued like any other command, but does not trigger a proposal by itself. It is proposed with the
// next ordinary command, when any of this host's locks is recalled, or after lazyReleaseDelay.
//
// The delay cannot affect safety. The table treats a lock as released as soon as it queues the
// release, and commands keep their order, so the delay is indistinguishable from a slow log.
// However, local programs must not see the file after its release; AwaitLazyReleases ensures that.
//
// The struct is guarded by core.mu, and applies to the current session's queue.
type lazyReleases struct {
	first, last uint64        // sequence numbers of the releases being delayed; 0 if none
	timer       *time.Timer   // ends the delay
	pending     []lazyRelease // oldest first; may start with completed ones
}

type lazyRelease struct {
	seq       uint64
	file, dir uint64
	queuedAt  int64
}

// mayBeLazy returns the file that op releases if the release can be lazy, and nil otherwise. A
// release can be lazy if nobody else could be waiting for it. The file must be ephemeral and empty,
// and must have no byte-range locks. In addition, no other host may hold or request a lock on it.
func mayBeLazy(v *state.View, session uint64, op *statepb.Release) *state.Node {
	if op == nil || queue.Mode(op.Keep) != queue.None {
		return nil
	}
	n := v.Node(op.Ino)
	if !v.IsEphemeral(n) || len(n.Value) > 0 {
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

// delayIfLazy checks whether a newly queued command qualifies as a lazy release, and if so, delays
// it.
func (p *proposer) delayIfLazy(cmd *statepb.Command) {
	n := mayBeLazy(p.View(), cmd.Session, cmd.GetRelease())
	if n == nil {
		return
	}
	z := &p.lazy
	z.pending = append(p.pendingLazyReleases(), lazyRelease{seq: cmd.Seq, file: n.Ino, dir: n.Parent, queuedAt: p.cfg.Now()})
	// Consecutive lazy releases share the timer of the first, so none waits longer than
	// lazyReleaseDelay.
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
		defer p.host.unlock()
		z.stopDelaying()
	})
}

// hurryLazyReleases ends the delay, because another host may be waiting for one of the releases.
func (p *proposer) hurryLazyReleases() { p.lazy.stopDelaying() }

// stopDelaying lets the queued lazy releases be proposed immediately.
func (z *lazyReleases) stopDelaying() { z.first, z.last = 0, 0 }

// shouldDelay reports whether every unproposed command in q is a lazy release that may still be
// delayed.
func (z *lazyReleases) shouldDelay(q *commandQueue) bool {
	return z.first != 0 && z.first <= q.FirstUnproposedSeq() && z.last == q.NextSeq()-1
}

// pendingLazyReleases discards the lazy releases that have been applied, and returns the rest.
func (p *proposer) pendingLazyReleases() []lazyRelease {
	z := &p.lazy
	for len(z.pending) > 0 && (p.queue == nil || p.queue.HasResult(z.pending[0].seq)) {
		z.pending = z.pending[1:]
	}
	return z.pending
}

// findLazyRelease returns the latest pending lazy release of a file. If ino is a directory, it
// considers all files in that directory.
func (p *proposer) findLazyRelease(ino uint64) (lazyRelease, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, r := range slices.Backward(p.pendingLazyReleases()) {
		if r.file == ino || r.dir == ino {
			return r, true
		}
	}
	return lazyRelease{}, false
}
