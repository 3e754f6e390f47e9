package sim

import (
	"math"
	"slices"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// In some runs, root sets and removes fences. The holder of a fenced lock has a writer, which never
// checks the lock and keeps writing until it is dead. The writer outlives its daemon, and keeps
// running while the daemon is stopped. Only the guard kills it: shortly after being asked to, or at
// the end of the lease.

// writer simulates a process that works under a fenced lock. It never checks the lock, and keeps
// writing until it is stopped or killed.
type writer struct {
	lock   *lock
	mode   queue.Mode
	path   []uint64 // from the root to the resource
	name   string   // the resource's path as text
	lease  *guardedLease
	diesAt int64
}

// guardedLease is the end of a session's lease as the guard knows it, in local time.
type guardedLease struct{ end int64 }

func (w *writer) isAlive() bool {
	h := w.lock.proc.h
	return h.s.now < w.diesAt && h.localTime() < w.lease.end
}

func (w *writer) modeAt(ino uint64) queue.Mode {
	if ino == w.lock.Ino {
		return w.mode
	}
	return w.mode.Intent()
}

// hasFences reports whether this run uses fences. Such runs start at the newest format level.
func (s *sim) hasFences() bool { return s.seed%4 < 2 && s.seed%5 < 3 }

// startWriting starts a simulated process that writes while holding the newly granted lock k. It
// checks that no process is still writing under an earlier, conflicting lock. If the lock is fenced
// according to the host's view, startWriting also registers the new holder with the guard.
func (k *lock) startWriting() {
	h, s := k.proc.h, k.proc.h.s
	if k.onGrant != nil {
		return // the daemon's own lock
	}
	s.writers = slices.DeleteFunc(s.writers, func(w *writer) bool { return w == k.writer || !w.isAlive() })
	next := &writer{
		lock: k, mode: k.Mode, path: h.view.Ancestors(nil, k.Ino), name: h.view.Path(k.Ino), lease: h.guardedLease, diesAt: math.MaxInt64,
	}
	for _, old := range s.writers {
		if old.excludes(next) {
			s.failf("%s:%v writes under %v of %s after %s:%v has got %v of %s",
				old.lock.proc.h.name, old.lock, old.mode, old.name, h.name, k, next.mode, next.name)
		}
	}
	if k.writer = nil; h.view.FenceOf(k.Ino, k.Mode) != state.NoFence {
		s.Fenced++
		k.writer, s.writers = next, append(s.writers, next)
	}
}

// excludes reports whether two writers' locks conflict, so that the writers must not run
// concurrently. Different files that had the same path are treated as the same file.
func (w *writer) excludes(next *writer) bool {
	if w.lock.Ino == next.lock.Ino || (w.name == next.name && w.name != "") {
		return !queue.Compatible(w.mode, next.mode)
	}
	return w.lock.proc != next.lock.proc && slices.ContainsFunc(w.path, func(ino uint64) bool {
		return slices.Contains(next.path, ino) && !queue.Compatible(w.modeAt(ino), next.modeAt(ino))
	})
}

// stopWriting simulates that a holder stops its writes. It is called when the holder's lock is
// released.
func (k *lock) stopWriting() {
	if k.writer != nil {
		k.writer.diesAt, k.writer = k.proc.h.s.now, nil
	}
}

// checkGuarded checks that the guard knows about the holder of a fenced lock. The leader's state
// determines whether the lock is fenced.
func (s *sim) checkGuarded(k *lock) {
	if k.writer == nil && k.onGrant == nil && !k.ended && k.proc.waitingLock != k && s.raft.view.FenceOf(k.Ino, k.Mode) != state.NoFence {
		s.failf("%s:%v has %v of a fenced resource, and the guard does not know it", k.proc.h.name, k, k.Mode)
	}
}

// endFencedHolder takes a fenced lock away from its holder. This simulates a revocation, the expiry
// of the lock's TTL, or the death of the process that took the lock. The guard would need time to
// kill the holder's remaining processes, so the simulated writes continue for a random delay. A
// substitute keeps the lock until then.
func (k *lock) endFencedHolder() {
	h, s := k.proc.h, k.proc.h.s
	s.Kills++
	s.tracef("%s: %v loses %v and is killed", h.name, k, k.Mode)
	substitute := &lock{proc: k.proc, name: k.name + "(dying)", ended: true}
	substitute.Ino, substitute.User = k.Ino, substitute
	k.ended = true
	h.table.Substitute(&k.Lock, &substitute.Lock)
	wait := min(s.randomTime(30*ms), h.ttl)
	k.writer.diesAt = s.now + wait
	h.schedule(wait, func() {
		h.tickIfDue()
		if substitute.IsPersistent() && !s.draining {
			substitute.leave()
		}
		h.table.Release(&substitute.Lock)
		h.needsCheck = true
		h.flush()
	})
}

// changeFence toggles the fence on a random node while the daemon holds a lock on it, as
// Host.ChangeFence does.
func (p *proc) changeFence() {
	h, n := p.h, p.randomNode()
	if h.session == 0 || n == nil {
		return
	}
	name := []byte(state.XattrFence)
	cmd := &statepb.Command{Op: &statepb.Command_SetXattr{SetXattr: &statepb.SetXattr{
		Ino: n.Ino, Name: name, Value: []byte("kill"), HoldsLock: true,
	}}}
	if _, has := n.Xattr(state.XattrFence); has {
		cmd.Op = &statepb.Command_RemoveXattr{RemoveXattr: &statepb.RemoveXattr{Ino: n.Ino, Name: name, HoldsLock: true}}
	}

	k := &lock{proc: p, name: n.Name + "(fence)"}
	k.Ino, k.PID, k.User = n.Ino, uint32(p.owner), k
	k.onGrant = func() {
		k.committing = true
		p.propose(cmd, func(c state.Change, known bool) {
			if known && c.Code == state.OK {
				h.s.FenceChanges++
			}
			k.committing = false
			k.scheduleRelease()
		})
	}

	k.startWaiting(queue.EX)
	h.table.Request(&k.Lock, queue.EX, queue.NoQueue, table.OwnLocks{})
}

// mayEndSession reports whether a daemon may close an old session of its host. A session with
// fenced locks must be left to expire. The check uses the leader's state, because a real daemon
// would catch up with the log first.
func (s *sim) mayEndSession(id uint64) bool {
	if s.raft.view.HasFencedLocks(id) {
		s.LeftToExpire++
		return false
	}
	return true
}
