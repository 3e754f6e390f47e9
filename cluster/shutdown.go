package cluster

import (
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

// closeTimeout bounds how long Close waits for operations under way. Only a disk that hangs needs
// so long.
const closeTimeout = 5 * time.Second

// Close ends the node. Waiting entries fail with replication.ErrClosed, and the outcomes of those
// that raft has are reported. The host stays a member of the cluster and keeps its session, unless
// the caller has ended that before.
func (n *Node) Close() error {
	r, roster := n.replica, n.roster
	if wasClosed := n.markClosed(); wasClosed {
		return nil
	}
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
	n.hostCaller.idleClients.close()
	if roster.gossip != nil {
		if err := roster.gossip.Close(); err != nil {
			n.log.Debug("gossip", "err", err)
		}
	}
	if r.raft != nil {
		if !finishesWithin(closeTimeout, r.router.Close) {
			n.log.Warn("the disk does not answer: stopping anyway", "dir", n.config.Dir)
		}
		shutdown := r.raft.Shutdown(closeTimeout)
		r.trans.Close()
		roster.port.Close() // ends every wait for another host
		n.rpc.Stop()
		r.hints.Close()
		if !finishesWithin(closeTimeout, func() { _ = shutdown.Error() }) { // it is always nil
			return fmt.Errorf("lockfs: close %s: the disk does not answer", n.config.Dir)
		}
		n.goroutines.Wait()
		r.markStop()
	}
	if n.Err() == nil {
		if err := n.data.MarkStopped(); err != nil {
			n.log.Warn("cannot record the clean stop", "err", err)
		}
	}
	return n.closeFiles()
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

// maxLinger limits how long a stopping host stays because the other hosts need it. A leader or a
// relay stays for lastEndDelay after the last other host has ended its session, so that the other
// host learns of that commit.
const (
	maxLinger        = time.Second
	finalCommitDelay = 100 * time.Millisecond
)

// lingerForQuorum waits for a moment if the other voters with a session would be no majority without
// this host. Often all hosts are stopped at once, and the others have yet to end their sessions.
// The log puts the ends of the sessions into one order, so all hosts agree on which of them must
// stay. A relay stays likewise, because its followers would otherwise go from one stopping host to
// the next.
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

// isNeededForQuorum reports whether this host has a vote without which the voters with a session
// have no quorum, and whether any other host has a session.
func (n *Node) isNeededForQuorum() (needed, othersHaveSessions bool) {
	voters, withSession, isVoter := 0, 0, false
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
