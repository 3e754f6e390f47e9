// This file turns applied changes into notices about the tree, values, hosts and remote locks.

package lockd

import (
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// publishChange publishes the notices for one applied change.
func (nf *notifier) publishChange(c *state.Change, at applyContext) {
	v := at.view
	switch c.Kind {
	case state.ValueCommitted, state.ValueInvalidated:
		if c.Kind == state.ValueCommitted && c.Session == nf.session.id() {
			nf.counts.Commits++
		}
		nf.publishValue(c, at)
		return
	}

	if nf.subs.Len() == 0 {
		return
	}

	n := notice.Notice{Time: nf.wallTime(), Ino: c.Ino, Dir: c.Dir, Index: c.Index, By: nf.sessionHost(c.Session, v)}
	switch c.Kind {
	case state.NodeCreated:
		n.Kind = notice.Created
		n.Path = at.path(c.Parent, c.Name)
		n.SetDirs(at.dirsFrom(c.Parent))
	case state.NodeRemoved, state.LinkRemoved:
		if c.Parent == 0 {
			return
		}
		n.Kind = notice.Removed
		n.Path = at.path(c.Parent, c.Name)
		n.SetDirs(at.dirsFrom(c.Parent))
	case state.NodeMoved:
		n.Kind = notice.Renamed
		n.Path = at.path(c.Parent, c.Name)
		n.To = at.path(c.NewParent, c.NewName)
		n.SetDirs(at.dirsFrom(c.Parent))
		n.SetToDirs(at.dirsFrom(c.NewParent))
	case state.OrphanLockExpired:
		n.Kind = notice.Released
		n.Mode = c.Mode
		n.Token = c.Token
		n.By = notice.ProcessIdentity{Host: c.Host, PID: c.PID, Comm: c.Name}
		n.Path = at.viewWith(c.Ino).Path(c.Ino)
		n.Reason = "it expired"
		n.SetDirs(dirsAbove(at.viewWith(c.Ino), c.Ino))
	case state.SessionOpened:
		if c.Session <= nf.lastJoined || isDuplicateSession(c, v) {
			return // this host has already been announced
		}
		nf.lastJoined = c.Session
		n = notice.Notice{Kind: notice.HostJoined, Time: n.Time, Index: c.Index, By: notice.ProcessIdentity{Host: c.Host}}
	case state.SessionEnded:
		if c.Reason == state.ReasonLeft && hostHasSession(c.Host, v) {
			return // only a duplicate session was closed; the host is still there
		}
		n = notice.Notice{Kind: notice.HostLeft, Time: n.Time, Index: c.Index, By: notice.ProcessIdentity{Host: c.Host}, Reason: c.Reason.String()}
		nf.publishLocally(n)
		// A host that shuts down cleanly has already sent its own release notices.
		if c.Reason != state.ReasonLeft && !at.isOwnSession {
			nf.publishSessionReleases(state.Session{ID: c.Session, Host: c.Host}, c.Reason.String(), at)
		}
		return
	default:
		return
	}
	nf.publishLocally(n)
}

// isDuplicateSession reports whether the daemon instance that opened c.Session already has an older
// session. Duplicates can arise after a network failure, if several attempts to open a session are
// all applied.
func isDuplicateSession(c *state.Change, v *state.View) bool {
	for s := range v.Sessions() {
		if s.Host == c.Host && s.ID < c.Session && isSameInstance(s.Nonce, c.Nonce) {
			return true
		}
	}
	return false
}

func hostHasSession(host string, v *state.View) bool {
	for s := range v.Sessions() {
		if s.Host == host {
			return true
		}
	}
	return false
}

// maxValueWaiters is the maximum number of waiting requests that are notified of a value change.
// Without a limit, draining a queue of N writers would cost O(N²) notices.
const maxValueWaiters = 64

// publishValue announces that a value was committed or invalidated. The notice goes to
// subscriptions, to the resource's local holders and to its first maxValueWaiters waiters, but not
// to the lock that made the commit.
func (nf *notifier) publishValue(c *state.Change, at applyContext) {
	var listeners []notice.Listener
	author, waiters := nf.proposer.committingLock(c, at.laterChanges), 0
	for t := range nf.table.LocksOf(c.Ino) {
		if t.Mode == queue.None {
			waiters++
			if waiters > maxValueWaiters {
				break
			}
		}
		if l := t.User.(*Lock); l.Listener != nil && l != author {
			listeners = append(listeners, l.Listener)
		}
	}
	if listeners == nil && nf.subs.Len() == 0 {
		return
	}

	n := notice.Notice{
		Kind: notice.Value, Time: nf.wallTime(), Ino: c.Ino, Index: c.Index, Generation: c.Generation,
		Path: at.view.Path(c.Ino), By: nf.sessionHost(c.Session, at.view),
	}
	if n.By.Host == "" {
		// The value was invalidated because the session ended.
		n.By = nf.sessionHost(c.Session, at.oldView)
	}
	if c.Kind == state.ValueInvalidated {
		n.Kind = notice.Invalid
	}
	nf.notifyListeners(listeners, n)
	nf.publish(n)
}

// sessionHost returns a ProcessIdentity that names the session's host, but no process or user. For
// session 0, it returns the zero value.
func (nf *notifier) sessionHost(session uint64, v *state.View) notice.ProcessIdentity {
	if session == 0 {
		return notice.ProcessIdentity{}
	}
	return notice.ProcessIdentity{Host: v.HostOf(session)}
}

// publishSessionReleases publishes release notices on behalf of another host whose session has
// ended. Only reported locks get a notice, so locks held for less than reportAfter are missed.
func (nf *notifier) publishSessionReleases(session state.Session, why string, at applyContext) {
	if nf.subs.Len() == 0 {
		return
	}

	count, rest := 0, uint64(0)
	for r := range at.oldView.AllReports() {
		if r.Session != session.ID || r.IsWait() {
			continue
		}
		count++
		if count > maxRemoteNotices { // no subscription would buffer this many
			rest++
			continue
		}
		n := notice.Notice{
			Kind: notice.Released, Time: nf.wallTime(), Ino: r.Ino, Mode: r.Mode, Token: r.Token, Index: at.view.Index(), Reason: why,
			By: notice.ProcessIdentity{Host: session.Host, PID: r.PID, Comm: r.Comm}, Path: at.oldView.Path(r.Ino),
		}
		n.SetDirs(dirsAbove(at.oldView, r.Ino))
		nf.publishLocally(n)
	}

	if rest > 0 {
		nf.publishLocally(notice.Notice{Kind: notice.Overflow, Time: nf.wallTime(), Count: rest})
	}
}

// publishRelayed delivers a notice from another host to the local subscriptions.
func (nf *notifier) publishRelayed(c *state.Change, at applyContext) {
	if nf.subs.Len() == 0 || nf.session.isOwn(c.Session) {
		return
	}
	n := notice.Notice{
		Kind: noticeKinds[c.Event], Time: nf.wallTime(), Ino: c.Ino, Mode: c.Mode, Wanted: c.Wanted, Token: c.Token, Reason: c.NewName,
		Index: c.Index, Count: c.ID, By: nf.sessionHost(c.Session, at.view),
	}
	if n.By.Host == "" {
		n.By = nf.sessionHost(c.Session, at.oldView) // its session ended in the same entry
	}
	n.By.PID, n.By.Comm = c.PID, c.Name
	if c.Event == state.EventBlocking {
		n.By.Host = c.Host
	}
	if c.Ino != 0 {
		v := at.viewWith(c.Ino)
		n.Path = v.Path(c.Ino)
		n.SetDirs(dirsAbove(v, c.Ino))
	}
	nf.publishLocally(n)
}
