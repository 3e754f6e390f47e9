// This file keeps a resource's status from going back to a former PW or EX lock, so that a follower
// never returns to a former leader.
//
// A host withdraws a report some time after the release. If it stalls first, the report stays, and
// looks current for as long as that host has the host lock, or whenever it gets it back. So each host
// remembers the latest writer that it has shown. Once it has shown a writer's end or a successor, it
// lists that writer again only if the writer's host confirms it.
//
// The memory is by inode, and an answer always overrides it. It therefore cannot hide the leader of a
// file that has replaced another, whatever their tokens are.

package holderquery

import (
	"maps"
	"sync"

	"github.com/lockfs/lockfs/lockd/state"
)

// ShownWriter is the latest PW or EX lock that this host has shown in a resource's status. The zero
// value means none. It is part of a handover.
type ShownWriter struct {
	Token    uint64
	HasEnded bool // a later status had no writer
	UsedAt   int64

	unreported *ListedLock // the lock, if it is known only from its host's answer
}

// Outdates reports whether a listing of the writer with this token would go back.
func (s ShownWriter) Outdates(token uint64) bool {
	return token < s.Token || (token == s.Token && s.HasEnded)
}

// hasOutdatedReport reports whether v has a report that s outdates.
func (s ShownWriter) hasOutdatedReport(v *state.View, ino uint64, crowdSize int) bool {
	for r := range v.HeldReports(ino, crowdSize) {
		if r.Mode.Writes() && s.Outdates(r.Token) {
			return true
		}
	}
	return false
}

// InPlaceOf returns the shown writer if it has followed the listed one under the same host lock,
// and may still be held. Otherwise it returns nil.
func (s ShownWriter) InPlaceOf(v *state.View, listed *ListedLock) *ListedLock {
	if s.unreported == nil || s.HasEnded {
		return nil
	}
	for x := range v.HostLocks(listed.Ino) {
		if x.Session == listed.Session && x.Mode.Writes() && x.Token(v.TokenBase()) <= s.Token {
			successor := *s.unreported
			successor.Session = listed.Session
			return &successor
		}
	}
	return nil
}

// shownWriters has the ShownWriter of each resource whose status was read recently.
type shownWriters struct {
	mu         sync.Mutex
	byResource map[uint64]ShownWriter
	prunedAt   int64
}

func newShownWriters() *shownWriters {
	return &shownWriters{byResource: make(map[uint64]ShownWriter)}
}

func (w *shownWriters) find(ino uint64) ShownWriter {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.byResource[ino]
}

// note records that a status shows the given writer, or none if that is nil. That status began when
// find returned before, so it cannot overrule what a concurrent one has shown since.
func (w *shownWriters) note(ino uint64, before ShownWriter, writer *ListedLock, isUnreported bool, now int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	latest := w.byResource[ino]
	isUnchanged := latest.Token == before.Token && latest.HasEnded == before.HasEnded
	switch {
	case writer != nil && writer.Token > latest.Token:
		latest = ShownWriter{Token: writer.Token}
		if isUnreported {
			latest.unreported = new(*writer)
		}
	case latest.Token == 0, !isUnchanged:
		return
	default:
		latest.HasEnded = writer == nil || writer.Token != latest.Token
	}
	latest.UsedAt = now
	w.byResource[ino] = latest
}

// prune forgets the writers that nobody asks about, unless an outdated report is left. A stalled
// host's reports last as long as its session.
func (w *shownWriters) prune(v *state.View, now int64, crowdSize int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if now-w.prunedAt < int64(authorshipTime) {
		return
	}
	maps.DeleteFunc(w.byResource, func(ino uint64, s ShownWriter) bool {
		return now-s.UsedAt >= int64(authorshipTime) && !s.hasOutdatedReport(v, ino, crowdSize)
	})
	w.prunedAt = now
}

func (w *shownWriters) export() map[uint64]ShownWriter {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.byResource)
}

func (w *shownWriters) importFrom(shown map[uint64]ShownWriter) {
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.Copy(w.byResource, shown)
}

// ShownWriter returns the latest writer that this host has shown for a resource.
func (q *Client) ShownWriter(ino uint64) ShownWriter { return q.shown.find(ino) }

// AskForSuccessor returns the writer on the host of a lock that shown outdates, or nil. That may be
// former itself after all, because a status can also miss a lock that is held.
func (q *Client) AskForSuccessor(v *state.View, n *state.Node, former *ListedLock, shown ShownWriter) *ListedLock {
	writer, err := q.askForWriter(v, n, *former)
	switch {
	case err != nil:
		return shown.InPlaceOf(v, former)
	case writer == nil:
		return nil
	case writer.Token == former.Token:
		return former
	}
	return writer
}

// NoteShownWriter records that a status shows the given writer, or none if that is nil. That status
// began when [Client.ShownWriter] returned before. If isUnreported is set, the writer is kept,
// so that it can be shown while its host does not answer.
func (q *Client) NoteShownWriter(v *state.View, ino uint64, before ShownWriter, writer *ListedLock, isUnreported bool) {
	now := q.cfg.Now()
	q.shown.note(ino, before, writer, isUnreported, now)
	q.shown.prune(v, now, q.cfg.CrowdSize)
}
