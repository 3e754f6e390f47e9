package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"google.golang.org/grpc"

	"github.com/lockfs/lockfs/cluster/clusterpb"
	"github.com/lockfs/lockfs/cluster/gossip"
	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
	"github.com/lockfs/lockfs/cluster/ratelog"
	"github.com/lockfs/lockfs/cluster/replication"
	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/cluster/wire"
	"github.com/lockfs/lockfs/lockd/expiry"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Host is told of every change of the state: *lockd.Host.
type Host = replication.Host

// Node is this host's part in the cluster: its copy of the log, and raft.
//
// A Node holds its mu only to read and write its fields. The mu of the SessionExpirer is locked before that of the Proposer.
type Node struct {
	config  Config
	log     *slog.Logger
	rateLog *ratelog.Log

	data          *storage.Directory
	start         *storage.Contents // of the data directory, until Start
	earlierMounts []byte            // see EarlierMounts
	port          *wire.Port
	rpc           *grpc.Server

	// The way of entries.
	host           Host
	machine        *replication.StateMachine
	expirer        *replication.SessionExpirer
	proposer       *replication.Proposer
	raft           *raftadapter.Raft
	trans          *raftadapter.Transport
	hints          *raftadapter.CommitHinter
	appliedWaiters replication.AppliedWaiters
	room           diskRoom
	received       atomic.Uint64 // entries that other hosts forwarded

	// The other hosts.
	gossip       *gossip.Gossip // nil: this host takes no part in gossip
	book         *raftadapter.AddressBook
	peers        atomic.Pointer[[]string] // gossip addresses of other hosts, as on disk
	memberChange chan struct{}            // capacity 1: has a value during a change of the members
	creation     creationClaim
	idleClients  idleClients
	refusal      atomic.Pointer[lastRefusal] // nil since this host was admitted
	isLeaving    atomic.Bool                 // Leave was called
	hasLeft      atomic.Bool                 // this host is no longer a member
	handsOver    atomic.Bool                 // the next run of this host continues at once

	// Relays.
	relaying         relayState
	forwardStreams   streamSet
	relayedLog       raftadapter.RelayedLog
	admission        atomic.Pointer[clusterpb.AdmitAnswer] // the last one that admitted this host; see placement.go
	savedRoots       atomic.Pointer[[]string]              // addresses, as on disk
	renewals, leases atomic.Uint64                         // see relay.Progress
	relayChanges     atomic.Uint64

	// Signals for goroutines: channels of capacity 1.
	linkChanged     chan raft.Observation // for linkToLeaders: there is another leader, or this host may need a relay
	peersChanged    chan struct{}         // for announce: gossip or the list of hosts changed
	reviewMembers   chan struct{}         // for watchMembers: the members or their sessions changed
	reannounce      chan struct{}         // for announce: the leader may not know this host as it is
	checkLeader     chan struct{}         // for watchLeader: the leader may be gone
	sessionEnded    chan struct{}         // for stayForQuorum
	programsChanged chan struct{}         // for watchFormatLevel: a member may run another program, or the level rose

	// Leaders and elections.
	startTime     time.Time
	leads         chan bool // from raft: whether this host leads
	leadership    leadershipState
	leaderStopped atomic.Pointer[leaderStop]
	tally         electionTally
	silent        hostSet                    // voters that did not answer when this host last asked them whether they miss the leader
	hostsAtLogEnd atomic.Pointer[state.View] // see viewWithHosts

	stop       chan struct{} // closed by Close
	goroutines sync.WaitGroup
	ready      chan struct{} // closed when entries can be proposed for the first time
	failed     chan struct{} // closed when the node cannot continue

	mu        sync.Mutex
	err       error // why failed is closed
	closed    bool
	caughtUp  bool            // this host's state was up to date once
	announced bool            // the leader knows this host as it is now
	removed   map[string]bool // IDs of hosts whose removal was applied here
	toDrop    []string        // those of them whose connections must be ended
}

func newNode(c Config, was *storage.Contents) *Node {
	newSignal := func() chan struct{} { return make(chan struct{}, 1) }
	n := &Node{
		config: c, log: c.Logger, rateLog: ratelog.New(c.Logger), earlierMounts: was.Mounts, start: was,
		memberChange: newSignal(), peersChanged: newSignal(), reviewMembers: newSignal(), reannounce: newSignal(), checkLeader: newSignal(),
		sessionEnded: newSignal(), leads: make(chan bool, 8), stop: make(chan struct{}), ready: make(chan struct{}), failed: make(chan struct{}),
		programsChanged: newSignal(), removed: map[string]bool{}, linkChanged: make(chan raft.Observation, 1),
		relaying: relayState{stop: make(chan struct{}), followers: map[string]*relayFollower{}},
	}
	n.room.start = time.Now()
	n.savedRoots.Store(&was.Roots)
	n.peers.Store(&was.Peers)
	n.leadership.changed = make(chan struct{})
	return n
}

// signal sends to a channel of capacity 1, unless it has a value.
func signal(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}

func (n *Node) libraryLogger(name string) hclog.Logger {
	return raftadapter.NewLibraryLogger(n.log, name, n.rateLog, n.stop)
}

// Start restores the state from the snapshot and tells the host of it. Then the node takes part in the cluster: it applies entries and
// tells the host of each change. Start is called once.
func (n *Node) Start(host Host) error {
	n.startTime = time.Now()
	n.host = host
	n.proposer = replication.NewProposer(func(entry []byte) raft.ApplyFuture {
		return n.raft.ApplyLog(raft.Log{Data: entry})
	}, n.explainProposalError, n.config.OpTimeout)
	n.expirer = replication.NewSessionExpirer(n.rateLog, func(cmds []*statepb.Command) {
		n.proposer.Propose(state.EncodeEntry(cmds), nil)
	}, n.proposer.WakeStream)
	n.expirer.RenewLease = n.renewLease
	n.machine = replication.NewStateMachine(replication.StateEvents{
		Host: host, Committed: n.noteCommit, Applied: n.applied, Restored: n.restored, Published: n.expirer.Published,
		Raised: n.data.RaiseFormat, Installed: n.data.SnapshotInstalled, Fail: n.fail,
	})
	first := state.New()
	if n.start.Snapshot != nil && n.start.Snapshot.State != nil {
		first = n.start.Snapshot.State
	}
	n.start = nil
	if c := n.config.Continue; c != nil && c.State.View().Index() >= first.View().Index() {
		first = c.State
	} else {
		n.config.Continue = nil
	}
	n.book = &raftadapter.AddressBook{Self: n.id(), Own: n.port.Addr().String()}
	n.book.Update(nil, first.View())
	if n.config.Continue != nil {
		n.machine.Continue(first)
	} else {
		n.machine.Replace(first)
	}
	err := n.startRaft()
	if err == nil && n.gossip != nil {
		err = n.gossip.Start(n.gossipMember(), n.joinAddresses)
	}
	if err != nil {
		n.proposer.Close()
		n.proposer = nil
		if n.raft != nil {
			_ = n.raft.Shutdown(closeTimeout).Error() // err is the reason
			n.raft = nil
		}
		if n.trans != nil {
			n.trans.Close()
		}
		return fmt.Errorf("lockfs: start this host's part in the cluster: %w", err)
	}
	for _, f := range []func(){
		n.watchLeadership, n.takeSnapshots, n.linkToLeaders, n.watchMembers, n.announce, n.watchLeader, n.watchFormatLevel,
	} {
		n.goroutines.Go(f)
	}
	n.serve()
	return nil
}

// noteCommit tells the hosts that get the log from this one of an entry that is about to be applied.
func (n *Node) noteCommit(index, term uint64) {
	n.hints.Committed(index, term)
	n.relaying.noteCommit(index)
}

// applied handles each batch of applied entries, before the host does. The goroutine that applies entries calls it.
func (n *Node) applied(b replication.Batch) {
	if b.MembersChanged {
		n.hints.MembersChanged()
		signal(n.reviewMembers)
		signal(n.checkLeader) // a new voter must watch the leader
		n.reviewLink()
	}
	n.noteChanges(b.Changes)
	n.expirer.Applied(b.Changes, n.view())
	n.appliedWaiters.Wake(n.stateIndex())
}

// restored handles a whole new state, before the host does.
func (n *Node) restored(view *state.View) {
	n.expirer.Restored(view)
	signal(n.reviewMembers)
	n.appliedWaiters.Wake(view.Index())
}

// view returns the state as applied here.
func (n *Node) view() *state.View { return n.machine.View() }

// stateIndex returns the last entry that changed this host's state.
func (n *Node) stateIndex() uint64 { return n.view().Index() }

// leaderIndex returns the last entry that is known to have changed the leader's state.
func (n *Node) leaderIndex() uint64 { return max(n.stateIndex(), n.proposer.LeaderIndex()) }

// isStopped reports whether the goroutines of the node must end.
func (n *Node) isStopped() bool {
	select {
	case <-n.stop:
		return true
	default:
		return false
	}
}

// Identity returns the identity of this host.
func (n *Node) Identity() storage.Identity { return n.data.Identity() }

// Name returns the name of this host, for its sessions.
func (n *Node) Name() string { return n.Identity().Name }

// id returns the ID of this host.
func (n *Node) id() string { return n.Identity().Host }

// wireIdentity returns the identity that this host shows to others.
func (n *Node) wireIdentity() wire.Identity {
	id := n.Identity()
	return wire.Identity{Cluster: id.Cluster, Host: id.Host}
}

// Propose appends an entry to the log. It returns at once. done is called once, never from within Propose, when the entry was applied here
// or has failed; it must be quick. Propose does not copy the entry, so the caller must not change it afterwards.
//
// Entries are appended in the order of the calls. After an error, though, a later entry may have been applied and an earlier one not; the
// state accepts the commands of a session in their order only. While there is no leader, entries wait, at most Config.OpTimeout.
func (n *Node) Propose(entry []byte, done func(error)) {
	n.room.spend(len(entry))
	n.proposer.Propose(entry, done)
}

// Renew renews a session with the next entry of renewals, after a tenth of the TTL at the latest. The host gets the stamp back when that is
// applied: by its RenewLease or, below format level 3, in a SessionRenewed. It calls Renew again if the stamp does not come.
func (n *Node) Renew(session uint64, stamp int64) {
	n.renewals.Add(1)
	n.expirer.RenewOwn(expiry.Renewal{Session: session, Stamp: stamp}, n.view())
}

// leaseHolder is the interface of a Host that calls Renew.
type leaseHolder interface {
	// RenewLease lets the lease of a session count from a stamp.
	RenewLease(session uint64, stamp int64)
}

func (n *Node) renewLease(session uint64, stamp int64) {
	n.leases.Add(1)
	if h, is := n.host.(leaseHolder); is {
		h.RenewLease(session, stamp)
	}
}

// explainProposalError adds to an error of raft that the disk is full, if it is.
func (n *Node) explainProposalError(err error) error {
	if n.data.FullError() != nil {
		return fmt.Errorf("%w: %w", storage.ErrNoSpace, err)
	}
	return err
}

// Ready waits until entries can be proposed: there is a leader, it knows this host, and this host has applied all earlier entries.
func (n *Node) Ready(ctx context.Context) error {
	select {
	case <-n.ready:
		return n.Err() // it may have failed since
	case <-n.failed:
		return n.Err()
	case <-n.stop:
		return replication.ErrClosed
	case <-ctx.Done():
		return fmt.Errorf("lockfs: wait for the cluster: %w", context.Cause(ctx))
	}
}

// noteCaughtUp notes that this host's state was up to date. Ready waits for this and for noteAnnounced.
func (n *Node) noteCaughtUp() { n.setReady(&n.caughtUp) }

// noteAnnounced notes that the leader knows this host.
func (n *Node) noteAnnounced() { n.setReady(&n.announced) }

// wasAnnounced reports whether the leader knows this host.
func (n *Node) wasAnnounced() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.announced
}

// setReady sets one of the conditions of Ready, and closes ready when both are met.
func (n *Node) setReady(condition *bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	was := n.caughtUp && n.announced
	if *condition = true; !was && n.caughtUp && n.announced {
		close(n.ready)
	}
}

// Failed returns a channel that is closed when the node cannot continue. The daemon must stop then, for the reason that Err returns.
func (n *Node) Failed() <-chan struct{} { return n.failed }

// Err returns the reason why Failed is closed.
func (n *Node) Err() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.err
}

func (n *Node) fail(err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.err == nil {
		n.err = err
		close(n.failed)
		n.log.Error("this host stops", "err", err)
	}
}
