// Confirming a lock for a third party, which has the lock's sequencer and asks whether the lock is
// still held. The replicated state only knows the host lock, which the host shares out to its
// processes without an entry. But after a barrier the state shows which hosts may have the lock.
// These hosts are asked, and the lock is confirmed only if one of them says that it has it:
//
//	the host lock is gone or weaker        the lock is released: a host lock is never lowered
//	                                       below the locks that are in use
//	the host has it and says yes           the lock was held at some moment since the question
//	the host has it and says no            the lock is released
//	the host has it and does not answer    not known: an error, until the end of its session decides
//
// So a lock of a paused or isolated host is never confirmed by what that host said before.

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

// LockRef names a lock by its resource, mode and token, as a sequencer does.
type LockRef struct {
	Ino   uint64
	Mode  queue.Mode
	Token uint64
}

// ConfirmLock reports whether a process of any host holds a lock, or has left it as an orphan lock.
// The caller must have passed a [Host.Barrier]. It waits for the answers of other hosts for at most
// Config.OpTimeout, and then returns ErrNoAnswer. Like a Barrier it is not interrupted.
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
			cancel() // the other answers do not matter
		case answer != ErrNotHeld:
			err = answer
		}
	}
	if held {
		return true, nil
	}
	return false, err
}

// possibleHolders returns the hosts that may have a lock: their host lock covers it and is not
// older than its grant.
func (h *Host) possibleHolders(l LockRef) (hosts []string) {
	v := h.View()
	for x := range v.HostLocks(l.Ino) {
		if x.Session != state.OrphanHolder && x.Mode.Covers(l.Mode) && x.Token(v.TokenBase()) >= l.Token&^table.MaxTokenCount {
			hosts = append(hosts, v.HostOf(x.Session))
		}
	}
	return hosts
}

// confirmOnHost asks a host, which may be this one, whether it holds the lock: nil, ErrNotHeld, or
// ErrNoAnswer.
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

// unresponsiveTimeout is how long IsSilent waits for another host.
const unresponsiveTimeout = time.Second

// IsUnresponsive reports whether a session would leave a recall unanswered: its daemon has been replaced,
// or does not answer a question.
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

// OnConfirm adds a function that is called before this host says whether it holds a lock of a
// resource. The function waits until the daemon has released all descriptors that programs have
// closed so far. OnConfirm must be called before Start.
func (h *Host) OnConfirm(f func(ctx context.Context, ino uint64) error) {
	h.onConfirm = append(h.onConfirm, f)
}

// HoldsLock reports whether a process of this host holds a lock now. It returns an error if that
// cannot be known.
func (h *Host) HoldsLock(ctx context.Context, l LockRef) (bool, error) {
	for _, awaitCloses := range h.onConfirm {
		if err := awaitCloses(ctx, l.Ino); err != nil {
			return false, err
		}
	}
	h.lockAndUpdateTime()
	defer h.unlock()
	return h.table.HasLock(l.Ino, l.Mode, l.Token, func(t *table.Lock) bool { return l.isHeldBy(t.User.(*Lock)) }), nil
}

// isHeldBy reports whether a lock in the table is the named one, and a process has it.
func (l LockRef) isHeldBy(held *Lock) bool {
	return held.entry.Mode == l.Mode && held.entry.Token == l.Token && held.unclaimedGrant() == nil && !held.lost.Load()
}
