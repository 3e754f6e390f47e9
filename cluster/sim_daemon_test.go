package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/simnet"
)

// simDaemon is a simulated host's daemon, from its start through any number of reloads until it
// exits. It stands in for lockd: it maintains a session, proposes entries and performs linearizable
// reads.
//
// Goroutines cannot be killed. A killed daemon is instead disconnected from the network and from
// the disk that its successor uses, and stops in the background. Whatever it does meanwhile is
// ignored.
type simDaemon struct {
	noLocks

	sim     *simulation
	name    string
	config  Config
	disk    *simDisk
	process *simnet.Process

	node      atomic.Pointer[Node] // nil while starting, and after exit
	isKilled  atomic.Bool
	readIndex atomic.Uint64 // index of the last completed linearizable read
	stop      context.CancelFunc
	takeOver  chan struct{} // triggers a reload; capacity 1
	ended     chan struct{}
	nextIP    string // new address after the reload, if any; set before takeOver

	reloadPause time.Duration // between the old node's end and the new one's start; set before takeOver

	wasQuarantined atomic.Bool

	seen raftProgress // as of the last checkRaft

	mu          sync.Mutex
	view        *state.View // the last view that the node delivered
	applied     uint64      // the last index that the node delivered
	isSuspended bool        // view is frozen for the handover
	opening     uint64      // nonce of the session being opened
	openingSent time.Time
	session     uint64 // 0 if there is none
	leaseEnd    time.Time
}

// simLease returns the lease duration for a session TTL, using lockd's formula.
func simLease(ttl time.Duration) time.Duration { return ttl - ttl/40 }

// run is the daemon's goroutine.
func (d *simDaemon) run(ctx context.Context) {
	defer close(d.ended)
	defer func() { d.process.Kill() }()
	for c := d.config; ; {
		c.gossipTransport = d.process.ListenGossip(c.Gossip)
		c.listenTCP = func(bind string) (net.Listener, error) { return d.process.Listen(bind, nil), nil }
		c.dial, c.fault, c.deschedule = d.process.Dial, d.disk.operate, d.sim.deschedule
		node, err := Open(c)
		if err == nil {
			c.Handover, err = d.serve(ctx, node)
			d.disk.setClosing(true)
			err = errors.Join(err, node.Close())
			d.disk.setClosing(false)
		}

		_, hasFailed := d.disk.condition()
		switch {
		case err == nil, d.isKilled.Load(), errors.Is(err, ErrRemoved):
		case errors.Is(err, ErrDiverged) && d.sim.history.hasLostEntries.Load():
		case !hasFailed || errors.Is(err, storage.ErrDamaged):
			d.sim.fail("%s cannot go on: %v", d.name, err)
		default:
			d.sim.logf("%s ends: %v", d.name, err)
		}

		if err != nil || c.Handover == nil {
			return
		}
		time.Sleep(d.reloadPause)
		if d.nextIP != "" {
			d.process.Kill()
			d.process, c.Bind, c.Gossip = d.sim.network.Start(d.nextIP), d.nextIP+":7420", d.nextIP+":7421"
		}
	}
}

// serve runs a node until it must stop. After a reload request, it returns the handover for the
// next node.
func (d *simDaemon) serve(ctx context.Context, node *Node) (*Handover, error) {
	d.mu.Lock()
	d.isSuspended = false
	d.mu.Unlock()

	if name := d.disk.findUnsynced(); name != "" && node.data.IsLogOnDisk() {
		d.sim.fail("%s would acknowledge entries of %s that a power failure can take", d.name, name)
	}
	d.checkVote(node)
	if err := node.Start(d); err != nil {
		return nil, err
	}

	node.replica.raft.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
		if o.Data == raft.Leader && !d.isKilled.Load() {
			d.checkNewLeader(node)
		} else if req, is := o.Data.(raft.RequestVoteRequest); is {
			d.sim.history.noteRequest(string(req.Addr), req.Term)
		}
		return false
	}))

	d.node.Store(node)
	defer d.node.Store(nil)
	renew, write := time.NewTicker(d.sim.options.ttl/10), time.NewTimer(0)
	defer renew.Stop()
	defer write.Stop()
	read := time.NewTimer(0)
	defer read.Stop()

	for {
		select {
		case <-read.C:
			d.read(node)
			read.Reset(effort.RandomBelow(2 * readPause))
		case <-renew.C:
			d.keepSession(node)
		case <-write.C:
			if pause := time.Duration(d.sim.writePause.Load()); pause > 0 && node.IsReady() {
				d.write(node, nil)
				write.Reset(effort.RandomBelow(2 * pause))
			} else {
				write.Reset(time.Second)
			}
		case <-d.takeOver:
			return d.prepareNextRun(node)
		case <-node.Failed():
			return nil, node.Err()
		case <-ctx.Done():
			if d.isKilled.Load() {
				node.fail(os.ErrProcessDone) // makes it stop quickly
			}
			return nil, nil
		}
	}
}

// raftProgress holds the counters that must never decrease within one raft instance.
type raftProgress struct {
	node                    *Node
	term, applied, snapshot uint64
}

// checkRaft checks that n's term, applied index and snapshot index have not decreased. It also
// checks that hosts at the same log index have the same Raft configuration. It runs on the
// goroutine that drives the simulation.
func (d *simDaemon) checkRaft(n *Node) {
	was, now := d.seen, d.seen
	now.node, now.term, now.applied = n, n.replica.raft.CurrentTerm(), n.replica.raft.AppliedIndex()
	if now != was { // Stats is expensive, so call it only after a change
		// Raft always formats this as a number.
		now.snapshot, _ = strconv.ParseUint(n.replica.raft.Stats()["last_snapshot_index"], 10, 64)
	}
	if d.seen = now; was.node == n && (now.term < was.term || now.applied < was.applied || now.snapshot < was.snapshot) {
		d.sim.fail("%s goes back from term %d, entry %d and snapshot %d to %d, %d and %d", d.name,
			was.term, was.applied, was.snapshot, now.term, now.applied, now.snapshot)
	}
	if now.applied > 0 && now.applied == n.replica.raft.LastIndex() {
		d.sim.history.noteMembers(d.name, now.applied, n.roster.book.Configured())
	}
}

// checkVote checks that the stored vote is for a host that requested it.
func (d *simDaemon) checkVote(n *Node) {
	term, _ := n.data.Store.GetUint64([]byte("LastVoteTerm")) // 0 if it cannot be read
	candidate, _ := n.data.Store.Get([]byte("LastVoteCand"))
	if term > 0 && string(candidate) != n.id() && !d.isKilled.Load() && !d.sim.history.hasAsked(string(candidate), term) {
		d.sim.fail("%s has a vote for %q in term %d, which never asked for it", d.name, candidate, term)
	}
}

// checkNewLeader checks that a node that has just won an election is a legitimate leader. It also
// checks that VerifyLeader fails on the previous leader.
func (d *simDaemon) checkNewLeader(node *Node) {
	s, term := d.sim, node.replica.raft.CurrentTerm()
	s.history.noteLeader(d.name, term, node.replica.logEnd().index)
	if !slices.Contains(node.roster.voters(), raft.ServerID(node.id())) {
		s.fail("%s leads without a vote", d.name)
	}
	if former := s.lastLeader.Swap(d); former != nil && former != d {
		s.goroutines.Go(func() {
			n := former.node.Load()
			if n != nil && n.replica.raft.VerifyLeader() == nil && n.replica.raft.CurrentTerm() < term && !former.isKilled.Load() {
				s.history.fail("%s is sure that it leads, after %s was elected", former.name, d.name)
			}
		})
	}
}

// prepareNextRun prepares a node for a reload, and returns a Handover that contains the node's
// state.
func (d *simDaemon) prepareNextRun(node *Node) (*Handover, error) {
	node.PrepareForReload()
	d.mu.Lock()
	d.isSuspended = true
	view := d.view
	d.applied = view.Index()
	d.mu.Unlock()
	node.isReloading.Store(true)
	s, err := copyState(view)
	return &Handover{State: s}, err
}

// write proposes a uniquely identifiable entry. done may be nil.
func (d *simDaemon) write(node *Node, done func(error)) {
	number, began := d.sim.nonces.Add(1), time.Now()
	node.Propose(sessionEntry(fmt.Sprint("write", number), number, time.Second), func(err error) {
		if err == nil && !d.isKilled.Load() {
			d.sim.history.noteAcknowledged(d.name, number, began)
		}
		if done != nil {
			done(err)
		}
	})
}

// readPause is the mean time that a simulated daemon waits between linearizable reads.
const readPause = 200 * time.Millisecond

// read starts a linearizable read, and checks that its index covers every entry that any host has
// applied. That includes every acknowledged write.
func (d *simDaemon) read(node *Node) {
	applied, _ := d.sim.history.progress()
	node.ReadIndex(func(index uint64, err error) {
		switch {
		case err != nil || d.isKilled.Load():
		case index < applied:
			d.sim.history.fail("stale: %s reads at entry %d, and entry %d was applied before", d.name, index, applied)
		default:
			d.readIndex.Store(index)
		}
	})
}

func sessionEntry(host string, nonce uint64, ttl time.Duration) []byte {
	command := openSession(host, nonce)
	command.GetOpenSession().Ttl = int64(ttl)
	return state.EncodeEntry([]*statepb.Command{command})
}

// keepSession renews the session when that is due, or opens one if there is none.
func (d *simDaemon) keepSession(node *Node) {
	ttl := d.sim.options.ttl
	d.mu.Lock()
	left := time.Until(d.leaseEnd)
	if left <= 0 {
		d.session = 0
	}
	session := d.session
	if session == 0 {
		d.opening, d.openingSent = d.sim.nonces.Add(1), time.Now()
	}
	nonce := d.opening
	d.mu.Unlock()

	switch {
	case !node.IsReady():
	case session == 0:
		node.Propose(sessionEntry(d.name, nonce, ttl), nil)
	case left <= simLease(ttl)-ttl/5:
		node.Renew(session, time.Now().UnixNano())
	}
}

// RenewLease extends the lease, unless it has already expired.
func (d *simDaemon) RenewLease(session uint64, stamp int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if session == d.session && time.Now().Before(d.leaseEnd) {
		d.setLease(time.Unix(0, stamp))
	}
}

func (d *simDaemon) SetQuarantined(bool) { d.wasQuarantined.Store(true) }

// setLease extends the lease, measuring it from start. The caller must hold d.mu.
func (d *simDaemon) setLease(start time.Time) {
	if end := start.Add(simLease(d.sim.options.ttl)); end.After(d.leaseEnd) && !d.isKilled.Load() {
		d.leaseEnd = end
		d.sim.history.noteLease(d.session, end)
	}
}

func (d *simDaemon) HandleEntry(index uint64, changes []state.Change, view *state.View) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.isKilled.Load() {
		return
	}
	d.sim.history.noteState(d.name, view)
	if d.isSuspended {
		d.sim.history.noteApplied(d.name, index, index, changes)
		return
	}

	if index <= d.applied {
		d.sim.fail("%s applies entry %d after entry %d", d.name, index, d.applied)
	}
	d.sim.history.noteApplied(d.name, d.applied, index, changes)
	d.view, d.applied = view, index
	for _, c := range changes {
		if c.Kind == state.SessionOpened && c.Code == state.OK && c.Nonce == d.opening {
			d.session = c.Session
			d.setLease(d.openingSent)
		}
	}
}

func (d *simDaemon) HandleSnapshot(view *state.View) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.isKilled.Load() || d.isSuspended {
		return
	}
	if d.view != nil && view.Index() < d.view.Index() {
		d.sim.fail("%s goes back from entry %d to entry %d", d.name, d.view.Index(), view.Index())
	}
	d.sim.history.noteState(d.name, view)
	d.view, d.applied = view, view.Index()
}

// currentSession returns the session ID, or 0 if the lease has expired.
func (d *simDaemon) currentSession() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	if time.Now().After(d.leaseEnd) {
		return 0
	}
	return d.session
}

func (d *simDaemon) hasEnded() bool {
	select {
	case <-d.ended:
		return true
	default:
		return false
	}
}
