package cluster

import (
	"context"
	"maps"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/replication"
	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// A transient host is disposable. The leader removes it as absent when it has had no session for a
// while, or when it has no session and another host wants its name. Unlike other removals, this one
// is not final: the host keeps its ID and data, and its next admission request puts it back on the
// host list. The daemon on a laptop therefore keeps running after the laptop wakes up.
//
// A former member is readmitted only if it recorded that it was listed as transient
// (storage.Identity), and the state has no record that it left or that an operator removed it
// (state.View.IsDismissed).

const (
	// absenceFactor, multiplied by Config.goneAfter, is how long a disposable host
	// (Config.Transient) remains a member without a session. With the default goneAfter, the
	// product is ten minutes.
	absenceFactor = 10
	// maxRemovalsPerReview limits how many absent hosts the leader removes in one pass, so that the
	// departure of many hosts does not delay changes to the voters.
	maxRemovalsPerReview = 64
)

// absenceReviewer removes transient hosts that have been absent for too long. It runs on the
// leader, and its timers restart whenever this host becomes the leader.
type absenceReviewer struct {
	membership  *membership
	absentSince conditionTimes // transient hosts without a session
}

// review removes the transient hosts that have been absent for too long. It reports whether it
// should be called again soon, even if nothing changes.
func (r *absenceReviewer) review() (again bool) {
	m := r.membership
	view := m.replica.view()
	hasSession := map[string]bool{m.Name(): true}
	for s := range view.Sessions() {
		hasSession[s.Host] = true
	}
	maps.DeleteFunc(r.absentSince, func(id raft.ServerID, _ time.Time) bool { _, listed := view.Host(string(id)); return !listed })

	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	removals := 0
	for h := range view.Hosts() {
		id := raft.ServerID(h.ID)
		if !r.absentSince.hasLasted(id, h.Transient && !hasSession[h.Name], absenceFactor*m.config.goneAfter) || removals == maxRemovalsPerReview {
			continue
		}

		removals++
		delete(r.absentSince, id) // if the host cannot be removed, its timer restarts
		done, err := m.startMemberChange(ctx)
		if err == nil {
			_, err = m.removeIfAbsentLocked(h.ID)
			done()
		}
		if err != nil {
			m.rateLog.Warn("absent", "cannot remove an absent transient host", "host", h.Name, "err", err)
			return true
		}
	}
	return len(r.absentSince) > 0 || removals > 0
}

// removeIfAbsentLocked removes a transient host (see Config.Transient) if it is absent, meaning
// that it has no session. A host that still has locks to reclaim is kept, because it may come back
// for them. The caller must have called startMemberChange.
func (m *membership) removeIfAbsentLocked(id string) (isRemoved bool, err error) {
	view := m.replica.view()
	h, _ := view.Host(id)
	if !h.Transient || id == m.id() {
		return false, nil
	}
	if hasSession(view, h.Name) || view.HasReclaimableLocks(h.Name) {
		return false, nil
	}
	if err := m.removeLocked(&statepb.RemoveHost{Id: id, Absent: true}); err != nil {
		return false, err
	}
	m.log.Info("removed an absent transient host", "host", h.Name)
	return true, nil
}

// freeName lets a joining host take the name of a transient host (see Config.Transient), by
// removing the transient host. It refuses if the transient host is still running, has a session, or
// has locks that it could reclaim. The caller must have called startMemberChange.
func (m *membership) freeName(ctx context.Context, req *clusterpb.AdmitRequest) *clusterpb.Error {
	view := m.replica.view()
	h, _ := view.HostByName(req.Name)
	switch {
	case !h.Transient || h.ID == req.Host:
		return nil
	case hasSession(view, h.Name):
		return refusal(clusterpb.ErrorKind_NAME_TAKEN, "the name %s is taken by a transient host, at %s: this one can join when that host's "+
			"session has ended, or immediately with another name (--name)", h.Name, h.Address)
	// Two hosts that start under the same name would otherwise remove each other before either has
	// a session.
	case m.roster.hostState(h.ID) == StateAlive && isRunningAt(ctx, m.roster.port, h.ID, h.Address):
		return refusal(clusterpb.ErrorKind_NAME_TAKEN, "%s", describeTakenName(h.Name, h.Address))
	}

	switch isRemoved, err := m.removeIfAbsentLocked(h.ID); {
	case err != nil:
		return replication.EncodeError(err)
	case !isRemoved:
		return refusal(clusterpb.ErrorKind_NAME_TAKEN, "a persistent slot or a lock of lockfs run --max-outage is kept for its former host, so %s",
			describeTakenName(h.Name, h.Address))
	}
	return nil
}

// mayRejoin reports whether a former member may be admitted again.
func (m *membership) mayRejoin(req *clusterpb.AdmitRequest) bool {
	return req.WasTransient && !m.replica.view().IsDismissed(req.Host)
}

// noteTransience records on disk whether the leader has listed this host as transient. Only a
// transient host may rejoin after it has been removed for being absent.
func (an *announcer) noteTransience(a *clusterpb.AdmitAnswer) {
	if an.config.Transient && !a.Transient {
		an.rateLog.Warn("transient", "until the cluster has format level 5, --transient only means --vote never; see lockfs upgrade")
	}
	if err := an.data.UpdateIdentity(func(id *storage.Identity) { id.Transient = a.Transient }); err != nil {
		an.log.Warn("cannot record whether this host is transient", "err", err)
	}
}
