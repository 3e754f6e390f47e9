package table

import (
	"fmt"

	"github.com/lockfs/lockfs/lockd/queue"
)

// Convert changes the mode of a held lock that does not wait. A mode that the present one covers is
// granted at once. Otherwise the lock keeps its mode while the conversion waits. The answer is an
// event.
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

// TryConvert converts a lock at once, or changes nothing and returns false. The only event that it
// emits is Blocking.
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
	r, old, intent := l.resource, l.Mode.Intent(), mode.Intent()
	climb := intent != queue.None && !old.Covers(intent)
	if t.grantsFrozen || climb && !t.takeIntents(l, r, intent) {
		return false
	}
	req := queue.Request[*Lock]{Holder: l, Mode: mode, Flags: queue.NoQueue | flags&queue.TableConversionMask}
	out, _, grants := r.q.Convert(req)
	t.noteGrants(r, grants)
	if out != queue.Granted {
		if climb {
			t.returnIntents(r, nil, intent)
		}
		return false
	}
	l.Flags = flags
	t.replaceGrant(l, mode, climb)
	t.countGrant(r, mode)
	t.afterRelease(r)
	t.notifyFirstBlocked(l)
	t.processChanges()
	return true
}

// mustBeConvertible panics if l is not held or is waiting.
func (t *Table) mustBeConvertible(l *Lock) {
	if l.resource == nil || l.Mode == queue.None || l.waitResource() != nil || l.isPersisting {
		panic(fmt.Sprintf("table: conversion of inode %d: the lock is not held, or waits", l.Ino))
	}
}

// convertDown grants a mode that the present one covers, and reports whether it did. The new mode
// may still block a request, so the caller calls notifyFirstBlocked after the event of the grant.
func (t *Table) convertDown(l *Lock, mode queue.Mode) bool {
	if !l.Mode.Covers(mode) || mode == queue.None {
		return false
	}
	r := l.resource
	t.replaceGrant(l, mode, false)
	if l.IsPersistent() {
		t.proposePersist(l, nil)
	}
	t.noteGrants(r, r.q.Lower(l, mode))
	t.afterRelease(r)
	return true
}
