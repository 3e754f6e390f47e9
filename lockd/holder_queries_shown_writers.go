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

package lockd

import (
	"maps"
	"slices"
	"sync"

	"github.com/lockfs/lockfs/lockd/state"
)

// ShownWriter is the latest PW or EX lock that this host has shown in a resource's status. The zero
// value means none. It is part of a [Handover].
type ShownWriter struct {
	Token    uint64
	HasEnded bool // a later status had no writer
	UsedAt   int64

	unreported *LockInfo // the lock, if it is known only from its host's answer
}

// outdates reports whether a listing of the writer with this token would go back.
func (s ShownWriter) outdates(token uint64) bool {
	return token < s.Token || (token == s.Token && s.HasEnded)
}

// hasOutdatedReport reports whether v has a report that s outdates.
func (s ShownWriter) hasOutdatedReport(v *state.View, ino uint64) bool {
	for r := range v.HeldReports(ino, CrowdSize) {
		if r.Mode.Writes() && s.outdates(r.Token) {
			return true
		}
	}
	return false
}

// inPlaceOf returns the shown writer if it has followed the listed one under the same host lock, and
// may still be held. Otherwise it returns nil.
func (s ShownWriter) inPlaceOf(v *state.View, listed *LockInfo) *LockInfo {
	if s.unreported == nil || s.HasEnded {
		return nil
	}
	for x := range v.HostLocks(listed.Ino) {
		if x.Session == listed.session && x.Mode.Writes() && x.Token(v.TokenBase()) <= s.Token {
			successor := *s.unreported
			successor.session = listed.session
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
func (w *shownWriters) note(ino uint64, before ShownWriter, writer *LockInfo, now int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	latest := w.byResource[ino]
	isUnchanged := latest.Token == before.Token && latest.HasEnded == before.HasEnded
	switch {
	case writer != nil && writer.Token > latest.Token:
		latest = ShownWriter{Token: writer.Token}
		if !writer.IsLocal && !writer.IsOrphan() && !writer.IsMember() && writer.reportID == 0 {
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
func (w *shownWriters) prune(v *state.View, now int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if now-w.prunedAt < int64(authorshipTime) {
		return
	}
	maps.DeleteFunc(w.byResource, func(ino uint64, s ShownWriter) bool {
		return now-s.UsedAt >= int64(authorshipTime) && !s.hasOutdatedReport(v, ino)
	})
	w.prunedAt = now
}

func (w *shownWriters) exportTo(x *Handover) {
	w.mu.Lock()
	defer w.mu.Unlock()
	x.ShownWriters = maps.Clone(w.byResource)
}

func (w *shownWriters) importFrom(x *Handover) {
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.Copy(w.byResource, x.ShownWriters)
}

func (q *holderQueries) shownWriter(ino uint64) ShownWriter { return q.shown.find(ino) }

// replaceFormerWriters removes the locks of other hosts that shown outdates. If that leaves no
// writer, it adds the one that their host has instead. It asks that host only if mayAsk is set.
func (q *holderQueries) replaceFormerWriters(c *Call, v *state.View, n *state.Node, holders []*LockInfo, shown ShownWriter, mayAsk bool) []*LockInfo {
	isFormer := func(l *LockInfo) bool { return isWriter(l) && l.session != 0 && shown.outdates(l.Token) }
	i := slices.IndexFunc(holders, isFormer)
	if i < 0 {
		return holders
	}

	former := holders[i]
	holders = slices.DeleteFunc(holders, isFormer)
	if slices.ContainsFunc(holders, isWriter) {
		return holders
	}

	var successor *LockInfo
	if mayAsk {
		c.ParkOnce()
		successor = q.askForSuccessor(v, n, former, shown)
	} else {
		successor = shown.inPlaceOf(v, former)
	}
	if successor == nil {
		return holders
	}
	return slices.Insert(holders, i, successor)
}

// askForSuccessor returns the writer on the host of a lock that shown outdates, or nil. That may be
// the same lock after all, because a status can also miss a lock that is held.
func (q *holderQueries) askForSuccessor(v *state.View, n *state.Node, former *LockInfo, shown ShownWriter) *LockInfo {
	writer, err := q.askForWriter(v, n, *former)
	switch {
	case err != nil:
		return shown.inPlaceOf(v, former)
	case writer == nil:
		return nil
	case writer.Token == former.Token:
		return former
	}
	writer.Ino = n.Ino
	writer.Host = former.Host
	return writer
}

// noteShownWriter records the writer among the holders that a status shows.
func (q *holderQueries) noteShownWriter(v *state.View, ino uint64, holders []*LockInfo, before ShownWriter) {
	var writer *LockInfo
	if i := slices.IndexFunc(holders, isWriter); i >= 0 {
		writer = holders[i]
	}
	now := q.cfg.Now()
	q.shown.note(ino, before, writer, now)
	q.shown.prune(v, now)
}

func isWriter(l *LockInfo) bool { return l.Mode.Writes() }
