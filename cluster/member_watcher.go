package cluster

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/gossip"
	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
)

// memberWatcher acts on news about the other hosts, from gossip and from the state.
type memberWatcher struct {
	*localHost
	replica    *replica
	roster     *roster
	placement  *placement
	membership *membership

	peers atomic.Pointer[[]string] // gossip addresses of other hosts, as on disk
}

// A round of watchMembers looks at all hosts, and each host that starts or stops causes several
// events. So in a cluster of more than fewHosts, events of gossip and news of hosts that follow
// relays wait for a pause after each round. The pause is pausePerHost for each host, and at most
// reviewPeriod. Removals, and news of this host, a voter or a spare, never wait.
const (
	fewHosts     = 8
	pausePerHost = 10 * time.Millisecond
)

// watchMembers is the goroutine that knows where the other hosts are. On the leader it also looks
// after the votes and the transient hosts.
func (w *memberWatcher) watchMembers() {
	var changed <-chan struct{} // of gossip
	if w.roster.gossip != nil {
		changed = w.roster.gossip.Changed()
	}
	review := time.NewTicker(reviewPeriod)
	review.Stop()
	votes, disks := voteReviewer{membership: w.membership}, diskReporter{roster: w.roster}
	absences := absenceReviewer{membership: w.membership}
	var pause <-chan time.Time // nil: all news cause a round at once
	for {
		heard, followers := changed, w.wakeups.followersChanged
		if pause != nil {
			heard, followers = nil, nil
		}
		select {
		case <-pause:
			pause = nil
			continue
		case <-heard:
		case <-followers:
		case <-w.wakeups.reviewMembers:
		case <-review.C:
		case <-w.stop:
			review.Stop()
			return
		}
		for _, news := range [...]<-chan struct{}{changed, w.wakeups.followersChanged} {
			select {
			case <-news: // this round sees it
			default:
			}
		}
		others := w.roster.otherHosts()
		if len(others) > fewHosts {
			pause = time.After(min(time.Duration(len(others))*pausePerHost, reviewPeriod))
		}
		w.updatePeers(others)
		w.placement.saveRoots()
		w.dropRemovedHosts()
		disks.report(others)
		l, _ := w.replica.leadership.get()
		if l == nil {
			review.Stop()
			votes.leadership = nil
			continue
		}
		if votes.leadership != l {
			votes = voteReviewer{membership: w.membership, leadership: l, goneSince: conditionTimes{}, unlistedSince: conditionTimes{}}
			absences.absentSince = conditionTimes{}
		}
		review.Stop()
		hasVotesPending := votes.review()
		if absences.review() || hasVotesPending {
			review.Reset(reviewPeriod)
		}
	}
}

// maxPeers is the most addresses of one kind that a host records for its next start.
const maxPeers = 64

// updatePeers takes over news about the other hosts from gossip and the state.
func (w *memberWatcher) updatePeers(others []gossip.Member) {
	view := w.replica.view()
	w.roster.book.Update(others, view)
	var peers []string
	for _, durable := range []bool{true, false} { // the voters come first
		for h := range view.Hosts() {
			if h.Durable == durable && h.ID != w.id() && h.Gossip != "" && len(peers) < maxPeers {
				peers = append(peers, h.Gossip)
			}
		}
	}
	// The next start needs them on disk: it can read the list only when entries are applied, for
	// which it may have to find a leader first.
	if was := *w.peers.Load(); len(peers) > 0 && !slices.Equal(peers, was) {
		w.peers.Store(&peers)
		if err := w.data.SavePeers(peers); err != nil {
			w.log.Warn("cannot record the gossip addresses of the other hosts", "err", err)
		}
	}
	signal(w.wakeups.peersChanged)
}

// joinAddresses returns the addresses at which gossip looks for the other members.
func (w *memberWatcher) joinAddresses() []string { return *w.peers.Load() }

// noteChanges handles changes of the state that concern the members. The goroutine that applies
// entries calls it.
func (w *memberWatcher) noteChanges(changes []state.Change) {
	if id := w.Identity(); id.Joined && !id.Founded {
		// The first entries are here. If they are missing at a later start, that is damage.
		if err := w.data.UpdateIdentity(func(id *storage.Identity) { id.Founded = true }); err != nil {
			w.log.Warn("cannot record that the first log entries have arrived", "err", err)
		}
	}
	for _, c := range changes {
		switch c.Kind {
		case state.HostRemoved:
			if c.Host == w.id() && c.Absent { // perhaps long ago: the entry may be an old one
				signal(w.wakeups.reannounce)
				continue
			}
			w.noteRemoved(c.Host, c.Absent)
			signal(w.wakeups.programsChanged)
			if c.Host == w.id() {
				w.stopAsRemoved()
			}
		case state.HostSet:
			w.noteListed(c.Host)
			if h, isListed := w.replica.view().Host(c.Host); isListed {
				w.roster.book.NoteListed(h)
			}
		case state.SessionEnded:
			signal(w.wakeups.sessionEnded)
			if c.Reason == state.ReasonLeft {
				w.releaseIdleLocks()
			}
		case state.LevelRaised:
			signal(w.wakeups.programsChanged)
			if w.config.Transient && !w.Identity().Transient {
				signal(w.wakeups.reannounce)
			}
		case state.SessionOpened:
		default:
			continue
		}
		if w.isUrgent(&c) {
			signal(w.wakeups.reviewMembers)
		} else {
			signal(w.wakeups.followersChanged)
		}
	}
}

// isUrgent reports whether a change of the members must not wait for a pause.
func (w *memberWatcher) isUrgent(c *state.Change) bool {
	_, isConfigured := w.roster.configuredServer(raft.ServerID(c.Host))
	return isConfigured || c.Host == w.id() || c.Kind == state.HostRemoved || c.Kind == state.LevelRaised
}

// releaseIdleLocks is called when another host has ended its session. If the voters that still have
// a session are no majority, it makes this host release the locks that it only caches. The other
// host stays for a moment, so that the releases can be committed (stayForQuorum). This matters when
// all hosts are stopped one after another. The last host has no majority and cannot end its
// session, so the values under its locks would be marked as invalid, as if it had died.
func (w *memberWatcher) releaseIdleLocks() {
	voters, withSession := 0, 0
	for _, s := range w.roster.book.Configured() {
		if s.Suffrage == raft.Voter {
			voters++
			if w.roster.hasSession(string(s.ID)) {
				withSession++
			}
		}
	}
	if h, is := w.host.(idleReleaser); is && withSession <= voters/2 {
		h.ReleaseCachedLocks()
	}
}

// idleReleaser is an optional interface of a Host.
type idleReleaser interface {
	// ReleaseCachedLocks makes the host release its cached locks. It must be quick.
	ReleaseCachedLocks()
}

// dropRemovedHosts ends the connections of hosts that were removed. These learn of it when they
// connect again.
func (w *memberWatcher) dropRemovedHosts() {
	for _, h := range w.takeHostsToDrop() {
		w.roster.port.Drop(h)
		if w.roster.gossip != nil {
			w.roster.gossip.Forget(h)
		}
	}
}
