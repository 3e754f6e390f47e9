package cluster

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/tests/support/effort"
)

// This file contains the faults and events that a random run injects.

func (r *randomRun) stop(h *simHost) {
	if !h.isDown() {
		h.daemon.stop()
	}
}

func (r *randomRun) restart(h *simHost) {
	choose(r.random, h.kill, h.powerOff)()
	h.start()
}

func (r *randomRun) takeOver(h *simHost) {
	if h.node() != nil {
		signal(h.daemon.takeOver)
	}
}

func (r *randomRun) powerOffAll(*simHost) {
	for _, h := range r.hosts {
		h.powerOff()
	}
	for _, h := range r.hosts {
		if r.random.IntN(4) > 0 {
			h.start()
		}
	}
}

// move gives a host a new address, or swaps its address with another host's.
func (r *randomRun) move(h *simHost) {
	r.hasMoved = true
	h.powerOff()
	if other := r.anyHost(); r.random.IntN(2) == 0 {
		other.powerOff()
		h.ip, other.ip = other.ip, h.ip
	} else {
		h.ip = r.newAddress()
	}
	h.start()
}

// takeLeadersAddress powers h off and starts an election. It then powers off the winner, and
// restarts h at the winner's address.
func (r *randomRun) takeLeadersAddress(h *simHost) {
	r.hasMoved = true
	h.powerOff()
	r.startElection(r.anyHost())
	r.pause(r.promptly(0))
	if l := r.leader(); l != nil {
		l.powerOff()
		h.ip, l.ip = l.ip, h.ip
	}
	h.start()
	r.pause(r.promptly(0) / 4)
	r.startElection(h)
}

// fallBehind partitions a host so that it misses entries and snapshots. If the host was the leader,
// it keeps appending entries of its own meanwhile.
func (r *randomRun) fallBehind(h *simHost) {
	if r.random.IntN(2) == 0 {
		r.endLogWithLargeEntry()
	}
	r.split([]*simHost{h}, r.hosts)
	r.burst(h)
	r.pause(time.Duration(r.random.Int64N(int64(6 * time.Second))))
	for range r.random.IntN(3) {
		if l := r.leader(); l != nil && l != h {
			proposeEmpty(l.node(), 40)
			r.pause(r.promptly(0))
			r.snapshot(l)
		}
	}

	switch r.random.IntN(4) {
	case 0:
		r.troubleDisk(h)
	case 1:
		r.trapDisk(h, endsSnapshot, func() { time.Sleep(effort.RandomBelow(5 * time.Second)) })
		r.snapshot(h)
	}
	r.network.Heal()
	r.pause(time.Duration(r.random.Int64N(int64(8 * time.Second))))
}

// endLogWithLargeEntry replicates an entry that is too large to accompany the entries after it. If a
// host's log later conflicts with the leader's right after that entry, the leader resends the entry
// in a message of its own, which ends before the conflict.
func (r *randomRun) endLogWithLargeEntry() {
	if l := r.leader(); l != nil {
		l.node().Propose(sessionEntry("write"+strings.Repeat("x", 17<<10), r.nonces.Add(1), time.Second), nil)
		r.pause(3 * (r.options.network + r.options.disk))
	}
}

// deposeLeader gets another host elected while the current leader keeps writing. Sometimes it first
// partitions the leader from the other voters. The partition lasts less than the leader timeout, so
// the old leader may still believe that it leads when it reconnects.
func (r *randomRun) deposeLeader(*simHost) {
	leader := r.leader()
	if leader == nil {
		return
	}
	d, n, followers := leader.daemon, leader.node(), r.otherVoters(leader)
	if len(followers) == 0 {
		return
	}

	r.isBusy.Store(r.random.IntN(3) > 0)
	if r.random.IntN(2) == 0 {
		r.split(slices.DeleteFunc(slices.Clone(r.hosts), func(h *simHost) bool { return slices.Contains(followers, h) }), followers)
	}
	pace := choose(r.random, 2*r.options.network, defaultLeaderTimeout/20)
	r.goroutines.Go(func() {
		for range 50 {
			d.write(n, nil)
			time.Sleep(effort.RandomBelow(pace))
		}
	})

	r.startElection(choose(r.random, followers...))
	r.pause(time.Duration(r.random.Int64N(int64(defaultLeaderTimeout))))
	r.network.Heal()
}

func (r *randomRun) moveAll(*simHost) {
	r.hasMoved = true
	for _, h := range r.hosts {
		h.powerOff()
		h.ip = r.newAddress()
	}
	for _, h := range r.hosts {
		h.start()
	}
}

func (r *randomRun) splitAtRandom(*simHost) {
	hosts := slices.Clone(r.hosts)
	r.random.Shuffle(len(hosts), func(i, j int) { hosts[i], hosts[j] = hosts[j], hosts[i] })
	one, other := hosts[:len(hosts)/2], hosts[len(hosts)/2:]
	r.logf("%v from %v", one, other)
	r.network.Heal()
	r.split(one, other)
}

func (r *randomRun) isolateButFor(h, spared *simHost) {
	r.logf("isolate: %s, but for %s", h, spared)
	r.split([]*simHost{h}, slices.DeleteFunc(slices.Clone(r.hosts), func(o *simHost) bool { return o == spared }))
}

func (r *randomRun) cutOneWay(h *simHost) {
	other := r.anyHost()
	r.logf("to %s", other)
	r.network.Cut(h.ip, other.ip)
}

func (r *randomRun) resetConnections(h *simHost) {
	if !h.isDown() {
		h.daemon.process.ResetConnections()
	}
}

// messageKind is a class of Raft messages that the simulation can delay.
type messageKind struct {
	name    string
	oneIn   int // one in this many is delayed
	matches func(data []byte) bool
}

// hasField returns a predicate that matches Raft messages with the named field. It works because
// raft's encoding includes field names.
func hasField(name string) func([]byte) bool {
	return func(data []byte) bool { return bytes.Contains(data, []byte(name)) }
}

var (
	snapshotMessages      = messageKind{"snapshots", 2, hasField("SnapshotVersion")}
	voteMessages          = messageKind{"votes", 2, hasField("LeadershipTransfer")}
	transferMessages      = messageKind{"transfers", 1, func(data []byte) bool { return data[0] == 3 && hasField("ProtocolVersion")(data) }}
	configurationMessages = messageKind{"configurations", 2, hasField("Suffrage")}

	messageKinds = []messageKind{
		snapshotMessages, voteMessages, transferMessages, configurationMessages,
		{"heartbeats and entries", 20, hasField("PrevLogEntry")},
		{"answers", 20, hasField("Success")},
		{"all messages", 20, hasField("")},
	}
)

// delay makes some messages of one kind arrive seconds late, or never. Their senders time out and
// resend them over new connections.
func (r *randomRun) delay(kind messageKind) {
	r.logf("delay %s", kind.name)
	r.network.SetLoss(func(_, _ string, data []byte) time.Duration {
		if effort.RandomBelow(kind.oneIn) == 0 && kind.matches(data) {
			return effort.RandomBelow(8 * time.Second)
		}
		return 0
	})
}

func (r *randomRun) anyTrouble() diskTrouble {
	return choose(r.random, diskHangs, diskIsFull, diskLacksRoom, diskFails, diskFailsWrite, diskFailsWrite, diskFailsSync, diskFailsRead, diskFailsOpen)
}

// slowDisks makes all disks slow, as a backup does on shared storage. It then causes one of the
// events that take many syncs.
func (r *randomRun) slowDisks(target *simHost) {
	for _, h := range r.hosts {
		h.disk.setTrouble(diskIsSlow)
	}
	r.pause(r.anyTime())
	choose(r.random, r.startElection, r.takeOver, r.restart, r.stop, r.snapshot, (*simHost).kill)(target)
}

func (r *randomRun) troubleDisk(h *simHost) {
	trouble := r.anyTrouble()
	r.logf("the disk of %s %s", h, trouble)
	h.disk.setTrouble(trouble)
}

// diskMoment is a point in time at which a fault is especially harmful: just before a certain kind
// of disk operation, such as syncing the log or storing a vote.
type diskMoment struct {
	name    string
	matches func(storage.Operation) bool
}

var (
	syncsLog            = diskMoment{"syncs the log", func(op storage.Operation) bool { return op.Kind == storage.OpSync }}
	writesConfiguration = diskMoment{"writes a configuration", func(op storage.Operation) bool { return hasField("Suffrage")(op.Data) }}
	changesSegments     = diskMoment{"changes its segments", func(op storage.Operation) bool { return op.Name == "segments" }}
	storesTerm          = diskMoment{"stores a term", func(op storage.Operation) bool { return op.Name == "CurrentTerm" }}
	storesVote          = diskMoment{"stores a vote", func(op storage.Operation) bool { return op.Name == "LastVoteTerm" }}
	endsSnapshot        = diskMoment{"ends a snapshot", func(op storage.Operation) bool { return op.Kind == storage.OpSnapshot }}

	diskMoments = []diskMoment{syncsLog, writesConfiguration, changesSegments, storesTerm, storesVote, endsSnapshot}
)

func (r *randomRun) trapDisk(h *simHost, moment diskMoment, spring func()) {
	h.disk.setTrap(&diskTrap{moment.matches, spring})
}

// trapDisks injects a fault just before a disk operation. It picks one of the next few operations
// that match the moment argument, on any host. The fault hits the host that performs the operation.
func (r *randomRun) trapDisks(moment diskMoment) {
	left := choose(r.random, 1, 1, 2, 3, 5)
	for _, h := range r.hosts {
		disk := h.disk
		var spring func()
		spring = func() {
			r.ask(func() {
				if left--; h.disk == disk && left == 0 {
					r.logf("%s %s", h, moment.name)
					r.hit(h)
				} else if h.disk == disk && left > 0 {
					r.trapDisk(h, moment, spring)
				}
			})
		}
		r.trapDisk(h, moment, spring)
	}
}

// hit injects a random fault while h is in the middle of a disk operation.
func (r *randomRun) hit(h *simHost) {
	r.victims = []*simHost{h}
	switch r.random.IntN(6) {
	case 0, 1:
		r.logf("restart: %s", h)
		r.restart(h)
	case 2:
		r.isolateButFor(h, choose(r.random, r.hosts...))
	case 3:
		if l := r.leader(); l != nil {
			r.logf("power off: %s", l)
			l.powerOff()
			r.victims = []*simHost{l}
		}
	default:
		r.troubleDisk(h)
		disk := h.disk
		time.AfterFunc(r.anyTime(), func() { disk.setTrouble(diskWorks) })
	}
}

// operate runs an operator action on a host, in the background.
func (r *randomRun) operate(h *simHost, f func(context.Context, *Node) error) {
	if n := h.node(); n != nil && n.IsReady() {
		r.goroutines.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
			defer cancel()
			r.logf("the operator on %s gets: %v", h, f(ctx, n))
		})
	}
}

func (r *randomRun) transfer(*simHost) {
	if l := r.leader(); l != nil {
		r.operate(l, func(_ context.Context, n *Node) error { return n.replica.raft.LeadershipTransfer(transferTimeout) })
	}
}

// startElection makes h campaign even if there is a leader. This imitates a voter whose election
// timer fires just before a heartbeat arrives.
func (r *randomRun) startElection(h *simHost) {
	if n := h.node(); n != nil && n.replica.raft.State() != raft.Leader {
		r.goroutines.Go(func() { n.elector.startElection("") })
	}
}

func (r *randomRun) changeWish(h *simHost) {
	h.vote = choose(r.random, VoteNever, VoteNever, VoteIfNeeded, VotePrefer)
	h.isTransient = r.random.IntN(3) > 0
	r.logf("%s, transient %v", h.vote, h.isTransient)
	h.kill()
	h.start()
	r.pause(time.Second) // gossip tells the leader
}

func (r *randomRun) join(*simHost) {
	if len(r.hosts) < maxSimHosts {
		r.addHost()
	}
}

// growWhileAway tests elections with a stale configuration. It powers off one voter, and adds two
// hosts in its absence. It then marks the other existing voters to fail next, so that an election
// may depend on the absent voter and the new hosts.
func (r *randomRun) growWhileAway(*simHost) {
	if leader := r.leader(); leader != nil && len(r.otherVoters(leader)) > 0 {
		followers := r.otherVoters(leader)
		followers[0].powerOff()
		r.join(nil)
		r.join(nil)
		r.pause(r.promptly(time.Second))
		r.victims = append(followers[1:], leader)
	}
}

// leaveBareMajority partitions the leader from as many voters as possible without costing it its
// quorum. It then injects a disk failure into one of the voters that the leader still needs.
func (r *randomRun) leaveBareMajority(*simHost) {
	if leader := r.leader(); leader != nil && len(r.otherVoters(leader)) > 1 {
		followers := r.otherVoters(leader)
		half := len(followers) / 2
		r.split([]*simHost{leader}, followers[:half])
		r.troubleDisk(followers[half])
		r.victims = []*simHost{leader, followers[half]}
	}
}

// hideVote adds a host and keeps it from learning that it has been promoted to voter. The leader
// then fails, and the remaining hosts must elect a new one promptly.
func (r *randomRun) hideVote() {
	leader := r.leader()
	if leader == nil {
		return
	}
	n, address := leader.node(), r.addHost().ip
	before := len(n.roster.voters())

	r.network.SetLoss(func(_, to string, data []byte) time.Duration {
		if to == address && hasField("Suffrage")(data) && len(n.roster.voters()) > before {
			return time.Minute
		}
		return 0
	})
	r.pause(r.promptly(time.Second))
	if len(n.roster.voters()) == before {
		return
	}

	r.awaitCommit(commitLimit)
	leader.powerOff()
	r.network.SetLoss(nil)
	r.awaitCommit(r.promptly(3 * defaultLeaderTimeout))
}

// failWhileTakingAVote causes the leader to replace a voter, which takes two changes of the
// configuration. Just as the second one starts, the leader is partitioned from every host except
// one voter. That change is a demotion if a better host has been promoted first. It is a promotion
// if the old voter has left or has given up its vote.
func (r *randomRun) failWhileTakingAVote(*simHost) {
	leader := r.leader()
	if leader == nil || len(r.otherVoters(leader)) == 0 {
		return
	}
	n, h := leader.node(), choose(r.random, r.otherVoters(leader)...)
	r.join(nil)

	leader.disk.setTrap(&diskTrap{
		func(op storage.Operation) bool {
			return writesConfiguration.matches(op) && len(n.roster.voters())%2 == 0
		},
		func() {
			r.ask(func() {
				r.isolateButFor(leader, h)
				r.victims = []*simHost{leader}
			})
		},
	})

	switch r.random.IntN(4) {
	case 0:
		r.pause(r.promptly(time.Second))
		r.leave(h)
	case 1:
		h.vote = VoteNever
		r.restart(h)
	default:
		r.pause(r.promptly(time.Second))
		newest := r.hosts[len(r.hosts)-1]
		newest.vote = VotePrefer
		r.restart(newest)
	}
	r.pause(r.promptly(time.Second))
}

func (r *randomRun) leave(h *simHost) {
	d := h.daemon
	r.operate(h, func(ctx context.Context, n *Node) error {
		err := n.Leave(ctx)
		if err == nil || n.hasLeft.Load() {
			d.stop()
		}
		return err
	})
}

func (r *randomRun) remove(h *simHost) {
	force := r.random.IntN(2) == 0
	r.operate(r.anyHost(), func(ctx context.Context, n *Node) error { return n.RemoveHost(ctx, h.name, force) })
}

// burst proposes a burst of entries, sometimes more than fit in one message.
func (r *randomRun) burst(h *simHost) {
	if n := h.node(); n != nil && n.IsReady() {
		proposeEmpty(n, choose(r.random, 5, 20, 150))
	}
}

func (r *randomRun) snapshot(h *simHost) {
	r.operate(h, func(_ context.Context, n *Node) error { return n.Snapshot() })
}
