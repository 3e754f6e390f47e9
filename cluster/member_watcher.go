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

// memberWatcher reacts to changes in the other hosts, as reported by gossip and the replicated
// state.
type memberWatcher struct {
	*localHost
	replica    *replica
	roster     *roster
	placement  *placement
	membership *membership

	peers atomic.Pointer[[]string] // other hosts' gossip addresses, as saved on disk
}

// These constants rate-limit watchMembers once the cluster size exceeds fewHosts. A large cluster
// produces many events, and scanning all hosts after each one would be too expensive.
//
// The pause between scans is pausePerHost times the number of hosts, but at most reviewPeriod. Only
// two kinds of events wait for it: gossip events, and changes that concern relayed hosts. Removals
// are never delayed, and neither are changes to this host, a voter or a spare.
const (
	fewHosts     = 8
	pausePerHost = 10 * time.Millisecond
)

// watchMembers is the goroutine that keeps the other hosts' addresses up to date. On the leader, it
// also reviews the voters and removes absent transient hosts.
func (w *memberWatcher) watchMembers() {
	var changed <-chan struct{} // signals gossip events
	if w.roster.gossip != nil {
		changed = w.roster.gossip.Changed()
	}

	review := time.NewTicker(reviewPeriod)
	review.Stop()
	votes := voteReviewer{membership: w.membership}
	fullDisks := diskReporter{roster: w.roster, problem: fullDisk}
	slowDisks := diskReporter{roster: w.roster, problem: slowDisk}
	absences := absenceReviewer{membership: w.membership}
	var pause <-chan time.Time // nil unless rounds are currently rate-limited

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
			case <-news: // this round covers the event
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
		fullDisks.report(others)
		slowDisks.report(others)
		w.roster.isAnyDiskSlow.Store(len(slowDisks.reported) > 0)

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

// maxPeers limits how many addresses of other hosts this host saves for its next start. It applies
// separately to gossip addresses, and to the addresses of voters and spares.
const maxPeers = 64

// updatePeers updates the address book from gossip and the state, and saves the members' gossip
// addresses to disk.
func (w *memberWatcher) updatePeers(others []gossip.HostDescription) {
	view := w.replica.view()
	w.roster.book.Update(others, view)

	var peers []string
	for _, durable := range []bool{true, false} { // the voters come first
		for h := range view.Hosts() {
			isEligible := h.Durable == durable && h.ID != w.id() && h.Gossip != ""
			if isEligible && len(peers) < maxPeers {
				peers = append(peers, h.Gossip)
			}
		}
	}

	// Save the addresses for the next start. A restarted daemon can read the host list only after
	// applying entries, and for that it may first have to find a leader.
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

// noteChanges handles the state changes that affect membership. It runs on the goroutine that
// applies entries.
func (w *memberWatcher) noteChanges(changes []state.Change) {
	if id := w.Identity(); id.Joined && !id.Founded {
		// Record that the first entries have arrived. From then on, an empty log at startup means
		// that the directory is damaged.
		if err := w.data.UpdateIdentity(func(id *storage.Identity) { id.Founded = true }); err != nil {
			w.log.Warn("cannot record that the first log entries have arrived", "err", err)
		}
	}

	for _, c := range changes {
		switch c.Kind {
		case state.HostRemoved:
			// the entry may be old, and the host may have rejoined
			if c.Host == w.id() && c.Absent {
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

// isUrgent reports whether a membership change must bypass the rate limit of watchMembers.
func (w *memberWatcher) isUrgent(c *state.Change) bool {
	_, isConfigured := w.roster.configuredServer(raft.ServerID(c.Host))
	return isConfigured || c.Host == w.id() || c.Kind == state.HostRemoved || c.Kind == state.LevelRaised
}

// releaseIdleLocks releases this host's cached locks if the cluster is about to lose its quorum. It
// is called when another host closes its session, and counts the voters that still have one. The
// departing host keeps running briefly, so the releases can still commit (see lingerForQuorum).
//
// This matters when all hosts are shut down one after another. The last host has no quorum, so it
// cannot close its session. If it still held locks, their values would be marked invalid, as after
// a crash.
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
	if withSession <= voters/2 {
		w.host.ReleaseCachedLocks()
	}
}

// dropRemovedHosts closes the connections to removed hosts. They learn of their removal when they
// reconnect.
func (w *memberWatcher) dropRemovedHosts() {
	for _, h := range w.takeHostsToDrop() {
		w.roster.port.Drop(h)
		if w.roster.gossip != nil {
			w.roster.gossip.Forget(h)
		}
	}
}
