package table

import (
	"fmt"

	"github.com/lockfs/lockfs/lockd/queue"
)

// Convert changes the mode of a held lock that has no request pending. If the current mode covers
// the new one, the conversion is granted immediately. Otherwise the lock keeps its current mode
// while the conversion waits. The result arrives as an event.
func (t *Table) Convert(l *Lock, mode queue.Mode, flags queue.Flags, own OwnLocks) {
	t.mustBeConvertible(l)
	oldMode, needsRecord := l.Mode, l.needsRecord(mode, flags)
	if l.IsPersistent() {
		flags |= queue.Persistent
	}

	switch {
	case t.convertDown(l, mode):
		l.Flags = flags
		if needsRecord {
			t.startPersisting(l, oldMode)
			break
		}
		t.announceGrant(l, true)
	case !t.HasCapacityForWaiter(l, mode, flags):
		t.emit(Event{Kind: Refused, Lock: l, Reason: NoLocks})
	default:
		t.startRequest(l, mode, flags, own, true)
	}
	t.processChanges()
}

// TryConvert converts a lock immediately, or changes nothing and returns false. The only events
// that it emits for l are Blocking events.
func (t *Table) TryConvert(l *Lock, mode queue.Mode, flags queue.Flags) bool {
	t.mustBeConvertible(l)
	if l.needsRecord(mode, flags) {
		return false
	}

	if t.convertDown(l, mode) {
		l.setFlags(flags)
		t.notifyFirstBlocked(l)
		t.processChanges()
		return true
	}

	if len(t.conflictingTaskWaits(l, mode)) > 0 {
		return false // their exemptions must be withdrawn first, which Convert does
	}

	// A stronger mode may need stronger intents on the ancestors.
	r := l.resource
	old := l.Mode.Intent()
	intent := mode.Intent()
	needsIntents := intent != queue.None && !old.Covers(intent)
	if t.grantsFrozen {
		return false
	}
	if needsIntents && !t.takeIntents(l, r, intent) {
		return false
	}

	req := queue.Request[*Lock]{Holder: l, Mode: mode, Flags: queue.NoQueue | flags&queue.TableConversionMask}
	out, _, grants := r.q.Convert(req)
	t.noteGrants(r, grants)
	if out != queue.Granted {
		if needsIntents {
			t.returnIntents(r, nil, intent)
		}
		return false
	}

	l.Flags = flags
	t.replaceGrant(l, mode, needsIntents)
	t.countGrant(r, mode)
	t.afterRelease(r)
	t.notifyFirstBlocked(l)
	t.processChanges()
	return true
}

// mustBeConvertible panics unless l is held and has no request pending.
func (t *Table) mustBeConvertible(l *Lock) {
	isHeld := l.resource != nil && l.IsHeld()
	if !isHeld || l.IsWaiting() || l.isPersisting {
		panic(fmt.Sprintf("table: conversion of inode %d: the lock is not held, or waits", l.Ino))
	}
}

// convertDown converts l to the given mode if l's current mode covers it, and reports whether it
// did. The new mode may still block a request, so the caller must call notifyFirstBlocked after
// announcing the grant.
func (t *Table) convertDown(l *Lock, mode queue.Mode) bool {
	if !l.Mode.Covers(mode) || mode == queue.None {
		return false
	}
	r := l.resource
	t.replaceGrant(l, mode, false)
	// Propose the change to the persistent record first, so that it precedes any command that
	// lowers the host lock.
	if l.IsPersistent() {
		t.proposePersist(l, nil)
	}
	t.noteGrants(r, r.q.Lower(l, mode))
	t.afterRelease(r)
	return true
}
