// This file checks for a third party whether the lock named by a sequencer is still held. The
// replicated state knows only host locks, under which a host grants locks to its processes without
// a log entry. After a barrier, however, the state shows which hosts could have the lock. Those
// hosts are asked, and the lock is confirmed only if one of them says that it is held:
//
//	the host lock is gone or weaker   released: a host lock is never lowered below the
//	                                  locks that are in use
//	the host responds yes             held at some point after the query started
//	the host responds no              released
//	the host does not respond         unknown: an error, until its session ends
//
// A lock on a paused or partitioned host is therefore never confirmed from stale information.

package lockd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// LockRef identifies a lock by its resource, mode and token, as a sequencer does.
type LockRef struct {
	Ino   uint64
	Mode  queue.Mode
	Token uint64
}

// ConfirmLock reports whether a lock is held by a process on any host, or as an orphan lock. The
// caller must have called [Host.Barrier] first. ConfirmLock returns ErrHostUnreachable if a host
// that might have the lock does not respond within Config.OpTimeout. Like Barrier, it cannot be
// interrupted.
func (h *Host) ConfirmLock(c *Call, l LockRef) (held bool, err error) {
	if h.View().FindOrphanLock(l.Ino, l.Mode, l.Token, 0) != nil {
		return true, nil
	}

	c.ParkOnce()
	ctx, cancel := context.WithTimeout(context.Background(), h.cfg.OpTimeout)
	defer cancel()
	hosts := h.possibleHolders(l)
	answers := make(chan error, len(hosts))
	for _, host := range hosts {
		go func() { answers <- h.confirmOnHost(ctx, host, l) }()
	}

	for range hosts {
		switch answer := <-answers; {
		case answer == nil:
			held = true
			cancel() // the other responses no longer matter
		case answer != ErrNotHeld:
			err = answer
		}
	}
	if held {
		return true, nil
	}
	return false, err
}

// possibleHolders returns the hosts that could have the lock l. It rules out any host whose host
// lock is too weak for l's mode, or too old to have produced l's token.
func (h *Host) possibleHolders(l LockRef) (hosts []string) {
	v := h.View()
	for x := range v.HostLocks(l.Ino) {
		if x.Session != state.OrphanHolder && x.Mode.Covers(l.Mode) && x.Token(v.TokenBase()) >= l.Token&^table.MaxTokenCount {
			hosts = append(hosts, v.HostOf(x.Session))
		}
	}
	return hosts
}

// confirmOnHost asks a host, possibly this one, whether it holds l. It returns nil if so,
// ErrNotHeld if not, and ErrHostUnreachable if the host does not respond.
func (h *Host) confirmOnHost(ctx context.Context, host string, l LockRef) error {
	var held bool
	var err error
	if host == h.cfg.Name {
		held, err = h.HoldsLock(ctx, l)
	} else {
		held, err = h.cfg.Log.ConfirmLock(ctx, host, l)
	}
	switch {
	case err != nil:
		h.log.Debug("cannot confirm a lock", "host", host, "err", err)
		return fmt.Errorf("%w: %s", ErrHostUnreachable, host)
	case !held:
		return ErrNotHeld
	}
	return nil
}

// unresponsiveTimeout is how long IsUnresponsive waits for a response.
const unresponsiveTimeout = time.Second

// IsUnresponsive reports whether a recall of the given session's locks would get no response. That
// is the case if the session's host has opened a newer session, or does not respond to a probe.
func (h *Host) IsUnresponsive(c *Call, session uint64) bool {
	v := h.View()
	host := v.HostOf(session)
	for s := range v.Sessions() {
		if s.Host == host && s.ID > session {
			return true
		}
	}
	c.ParkOnce()
	ctx, cancel := context.WithTimeout(context.Background(), unresponsiveTimeout)
	defer cancel()
	return errors.Is(h.confirmOnHost(ctx, host, LockRef{Ino: state.Root, Mode: queue.EX}), ErrHostUnreachable)
}

// OnConfirm registers a function that [Host.HoldsLock] calls, with the lock's inode number, before
// it checks a lock. The function must block until the daemon has processed every close that
// programs have made so far. OnConfirm must be called before Start.
func (h *Host) OnConfirm(f func(ctx context.Context, ino uint64) error) {
	h.onConfirm = append(h.onConfirm, f)
}

// awaitCloses calls the functions that were registered with OnConfirm.
func (h *Host) awaitCloses(ctx context.Context, ino uint64) error {
	for _, await := range h.onConfirm {
		if err := await(ctx, ino); err != nil {
			return err
		}
	}
	return nil
}

// HoldsLock reports whether a process on this host currently holds lock l. It returns an error if
// that cannot be determined.
func (h *Host) HoldsLock(ctx context.Context, l LockRef) (bool, error) {
	if err := h.awaitCloses(ctx, l.Ino); err != nil {
		return false, err
	}
	h.lockAndUpdateTime()
	defer h.unlock()
	return h.table.HasLock(l.Ino, l.Mode, l.Token, func(t *table.Lock) bool { return l.isHeldBy(t.User.(*Lock)) }), nil
}

// isHeldBy reports whether l refers to the given local lock, by comparing their modes and tokens. A
// lost lock never matches. Neither does a grant that the program has not learned of because a
// signal interrupted its request.
func (l LockRef) isHeldBy(held *Lock) bool {
	isSameGrant := held.entry.Mode == l.Mode && held.entry.Token == l.Token
	return isSameGrant && held.unclaimedGrant() == nil && !held.lost.Load()
}
