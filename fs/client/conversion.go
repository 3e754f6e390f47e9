package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync/atomic"
	"time"
)

// ConvertOptions describe a conversion. The zero value waits until the context is done.
type ConvertOptions struct {
	Try     bool          // fail with ErrBusy instead of waiting
	Timeout time.Duration // fail with ErrTimeout after this time; 0 means no limit
}

var errUnknownMode = fmt.Errorf("%w: the daemon did not answer a conversion, so the mode is unknown", ErrLost)

// Mode returns the mode of the lock.
func (l *KeyLock) Mode() Mode { return Mode(l.mode.Load()) }

// Convert changes the mode of the lock without releasing it. A weaker mode is granted immediately.
// A stronger one may have to wait, but is served before new requests. Converting up to PW or EX
// gives a new token. The TTL keeps running.
//
// The lock keeps its old mode if Convert fails. Conversions always take part in deadlock detection.
// If two readers both convert to EX, one fails with ErrDeadlock, which can take 10 seconds, and
// must unlock so that the other can continue. Start with PW to avoid that.
//
// If a frozen daemon does not answer in time, and the new mode would admit requests that the old
// one excludes, the lock counts as lost.
func (l *KeyLock) Convert(ctx context.Context, mode Mode, o ConvertOptions) error {
	ctx, cancel := withTimeout(ctx, o.Timeout)
	defer cancel()
	if err := cmp.Or(l.validateConversion(mode, o), ctx.Err()); err != nil {
		return l.locks.keyError("convert", l.name, err)
	}

	if err := l.convertInTask(ctx, mode, o.Try); err != nil {
		return l.locks.waitError(ctx, failedWait{op: "convert", name: l.name, mode: mode, heldMode: l.Mode()}, err)
	}
	return nil
}

func (l *KeyLock) validateConversion(mode Mode, o ConvertOptions) error {
	switch {
	case !mode.isValid():
		return modeError(mode)
	case o.Timeout < 0:
		return fmt.Errorf("%w: Timeout must not be negative", fs.ErrInvalid)
	case l.Slot() != 0:
		return errSlotMode
	}
	return nil
}

// convertInTask is like convert, and also considers the process's locks above and below.
func (l *KeyLock) convertInTask(ctx context.Context, mode Mode, isTry bool) error {
	member := l.held.taskMember()
	defer func() { tasks.setMode(member, l.Mode()) }()
	if l.Mode().covers(mode) || l.held.knownEnd() != nil {
		return l.convert(ctx, mode, isTry)
	}
	return tasks.request(ctx, member, mode, isTry, func(ctx context.Context) error { return l.convert(ctx, mode, isTry) })
}

// convert makes one conversion at a time, and gives up on a frozen daemon.
func (l *KeyLock) convert(ctx context.Context, mode Mode, isTry bool) error {
	if err := l.takeTurn(ctx, isTry); err != nil {
		return err
	}
	endTurn := func() { <-l.conversion }

	old, wanted := l.options, l.options
	old.Mode = l.Mode()
	wanted.Mode = mode
	wanted.Try = isTry
	isUpward := mode.covers(old.Mode)

	var isRefused atomic.Bool
	convert := func() (any, error) {
		err := l.held.convertKey(ctx, wanted)
		if err != nil {
			isRefused.Store(true)
			endTurn()
		}
		return nil, err
	}
	undo := func(any) {
		defer endTurn()
		if isUpward {
			_ = l.held.convertKey(context.Background(), old) // if this fails, a stronger mode is still safe
		}
	}

	var limit time.Duration
	if isTry {
		limit = maxAnswerTime
	}
	_, err := callUnlessFrozen(ctx, limit, convert, undo)
	switch {
	case err == nil:
		l.mode.Store(uint32(mode))
		endTurn()
	case !isRefused.Load() && !isUpward:
		l.held.giveUp(errUnknownMode)
		return errors.Join(err, errUnknownMode)
	}
	return err
}

// takeTurn waits until no other conversion of the lock is in progress.
func (l *KeyLock) takeTurn(ctx context.Context, isTry bool) error {
	if isTry {
		select {
		case l.conversion <- struct{}{}:
			return nil
		default:
			return ErrBusy
		}
	}
	select {
	case l.conversion <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
