package client

// This file handles the conflicts between a directory and its keys that the daemon cannot:
//
//   - A request that waits for a lock of its own goroutine looks like any other wait.
//   - The daemon admits a task past all of that task's locks. But the context of an outer
//     directory's lock must not get a request past an inner one, although both are in one task.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// ownLockPatience is how long a request waits for a lock that its own goroutine has taken. Another
// goroutine may release that lock, as when one HTTP request has started a migration.
const ownLockPatience = 9 * time.Second

// A modeRequest asks for a member's first mode, or for a conversion.
type modeRequest struct {
	member    *taskMember
	mode      Mode
	isTry     bool
	goroutine uint64 // that waits for the result
}

// request calls send once the member's own task allows the mode. It must run on the application's
// goroutine.
func (r *taskRegistry) request(ctx context.Context, m *taskMember, mode Mode, isTry bool, send func(context.Context) error) error {
	if m == nil {
		return send(ctx)
	}
	request := modeRequest{member: m, mode: mode, isTry: isTry, goroutine: goroutineID()}
	own := r.findOwnBlocker(request)
	if own == nil || isTry {
		return r.sendInTurn(ctx, request, send)
	}
	if own.isBlock && own.isAbove(m) {
		return ownLockError(m, own)
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(ownLockPatience, func() {
		if own := r.findOwnBlocker(request); own != nil {
			cancel(ownLockError(m, own))
		}
	})
	defer timer.Stop()
	err := r.sendInTurn(ctx, request, send)
	if cause := context.Cause(ctx); errors.Is(err, context.Canceled) && errors.Is(cause, ErrDeadlock) {
		return cause
	}
	return err
}

func ownLockError(m, own *taskMember) error {
	switch {
	case m.isAbove(own):
		return fmt.Errorf("%w: this goroutine holds a lock below the directory; release it, or lock the directory first", ErrDeadlock)
	case own.kind == keyMember:
		return fmt.Errorf("%w: this goroutine holds the directory as a key, which admits nobody; "+
			"lock it with DoTree, and take a sublock, as in directory.Do(ctx, key, options, work)", ErrDeadlock)
	default:
		return fmt.Errorf("%w: this goroutine holds the directory; pass that lock's context, "+
			"or take a sublock, as in directory.Do(ctx, key, options, work) under DoTree", ErrDeadlock)
	}
}

func (r *taskRegistry) findOwnBlocker(request modeRequest) *taskMember {
	r.mu.Lock()
	defer r.mu.Unlock()
	own := r.goroutines[request.goroutine]
	if own == nil {
		return nil
	}
	return own.members.findRelative(request.member, request.isBlockedBy)
}

func (r *taskRegistry) sendInTurn(ctx context.Context, request modeRequest, send func(context.Context) error) error {
	for {
		changed := r.claimMode(request)
		if changed == nil {
			return send(ctx)
		}
		if request.isTry {
			return ErrBusy
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// claimMode records the requested mode and returns nil, unless a member of the same task is in the
// way. It then returns a channel that is closed when that member changes.
func (r *taskRegistry) claimMode(request modeRequest) <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	m := request.member
	blocker := m.task.members.findRelative(m, request.isBlockedBy)
	if blocker == nil {
		m.mode = request.mode
		return nil
	}
	if blocker.changed == nil {
		blocker.changed = make(chan struct{})
	}
	return blocker.changed
}

// isBlockedBy is for another member above or below the request.
func (request modeRequest) isBlockedBy(other *taskMember) bool {
	m := request.member
	switch {
	case other.hasEnded(), m.passes(other), other.passes(m):
		return false
	case other.isAbove(m):
		return other.mode.excludes(request.mode.intent())
	default:
		return other.mode.intent().excludes(request.mode)
	}
}

func (m *taskMember) passes(other *taskMember) bool {
	return m.task == other.task && slices.Contains(m.admitted, other.path)
}

// setMode records the outcome of a conversion.
func (r *taskRegistry) setMode(m *taskMember, mode Mode) {
	if m == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	m.mode = mode
	m.noteChange()
}

func (m *taskMember) noteChange() {
	if m.changed != nil {
		close(m.changed)
		m.changed = nil
	}
}
