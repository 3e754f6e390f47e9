package cluster

import (
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

// closeTimeout limits how long Close waits for operations in progress. Only a hung disk takes this
// long. A slow one also gets the time for closeSyncs, which is what installing a snapshot takes.
const (
	closeTimeout = 5 * time.Second
	closeSyncs   = 12
)

// Close shuts down the node. Queued entries fail with replication.ErrClosed, while entries that
// were already submitted to raft still get their results. The host remains a member of the cluster,
// and keeps its session unless the caller closed it first.
func (n *Node) Close() error {
	r, roster := n.replica, n.roster
	if wasClosed := n.markClosed(); wasClosed {
		return nil
	}

	// Do everything that needs the other hosts while the connections are still open.
	if r.raft != nil {
		if !n.isReloading.Load() {
			n.lingerForQuorum()
		}
		close(n.relayState.stop)
		r.expirer.Stop()
		n.leadershipManager.transferLeadership()
		r.router.Stop()
	}
	if roster.gossip != nil && n.Err() == nil && !n.isReloading.Load() {
		roster.gossip.Leave()
	}

	close(n.stop)
	n.StopPooling()
	if roster.gossip != nil {
		if err := roster.gossip.Close(); err != nil {
			n.log.Debug("gossip", "err", err)
		}
	}

	if r.raft != nil {
		limit := closeTimeout + closeSyncs*r.raft.SyncTime()
		if !finishesWithin(limit, r.router.Close) {
			n.log.Warn("the disk is not responding: stopping anyway", "dir", n.config.Dir)
		}
		shutdown := r.raft.Shutdown(limit)
		r.trans.Close()
		roster.port.Close() // unblocks everything that is waiting for another host
		n.rpc.Stop()
		r.hints.Close()
		// the error is always nil
		if !finishesWithin(limit, func() { _ = shutdown.Error() }) {
			return fmt.Errorf("lockfs: close %s: the disk is not responding", n.config.Dir)
		}
		n.goroutines.Wait()
	}

	if n.Err() == nil {
		if err := n.recordCleanStop(); err != nil {
			n.log.Warn("cannot record the clean stop", "err", err)
		}
	}
	return n.closeFiles()
}

// recordCleanStop tells the next daemon where the log ends, and how much of it was applied.
func (n *Node) recordCleanStop() error {
	if n.isReloading.Load() {
		return n.data.LeaveReloadNote(n.replica.committed.Load())
	}
	if n.replica.raft != nil {
		n.replica.markStop()
	}
	return n.data.MarkStopped()
}

func (n *Node) closeFiles() error {
	var err error
	if n.data != nil {
		err = n.data.Close()
	}
	if n.roster.port != nil {
		n.roster.port.Close()
	}
	return err
}

// finishesWithin calls f and reports whether it returned in time.
func finishesWithin(d time.Duration, f func()) bool {
	done := make(chan struct{})
	go func() { f(); close(done) }()
	select {
	case <-done:
		return true
	case <-time.After(d):
		return false
	}
}

// maxLinger limits how long a stopping host keeps running so that other hosts can close their
// sessions.
//
// finalCommitDelay is how much longer a leader or relay keeps running after the last of those
// sessions is closed. It gives that session's host time to learn that the entry was committed.
const (
	maxLinger        = time.Second
	finalCommitDelay = 100 * time.Millisecond
)

// lingerForQuorum briefly delays shutdown if other voters still have sessions and need this host
// for a quorum. Operators often stop all hosts at the same time, and each host needs a quorum to
// close its session. Every host sees the sessions close in the same order, so all agree on which
// hosts must keep running.
//
// A relay delays its shutdown too, because its followers would otherwise hop from one stopping host
// to the next.
func (n *Node) lingerForQuorum() {
	for late := time.After(maxLinger); n.Err() == nil; {
		needed, othersHaveSessions := n.isNeededForQuorum()
		isRelay := len(n.relayState.followerIDs()) > 0
		if !needed && !isRelay {
			return
		}
		if !othersHaveSessions {
			if n.replica.raft.State() == raft.Leader || isRelay {
				time.Sleep(finalCommitDelay)
			}
			return
		}
		select {
		case <-n.wakeups.sessionEnded:
		case <-late:
			return
		}
	}
}

// isNeededForQuorum reports whether the other voters that still have a session need this host's
// vote to form a majority. It also reports whether any other host has a session.
func (n *Node) isNeededForQuorum() (needed, othersHaveSessions bool) {
	voters := 0
	withSession := 0
	isVoter := false
	for _, s := range n.roster.book.Configured() {
		has := string(s.ID) != n.id() && n.roster.hasSession(string(s.ID))
		if s.Suffrage == raft.Voter {
			voters++
			isVoter = isVoter || string(s.ID) == n.id()
			if has {
				withSession++
			}
		}
	}
	needed = isVoter && voters > 1 && withSession <= voters/2

	view := n.replica.view()
	for s := range view.Sessions() {
		if h, listed := view.HostByName(s.Host); listed && h.ID != n.id() {
			return needed, true
		}
	}
	return needed, false
}
