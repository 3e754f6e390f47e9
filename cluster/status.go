package cluster

import "github.com/hashicorp/raft"

// Status describes this host's role in the cluster and the state of its log, for listings.
type Status struct {
	Cluster   string // cluster ID
	Host      string // host ID
	Name      string
	Role      string // leader, follower, candidate or shutdown
	Address   string // advertised address
	Leader    string // address of the leader, empty if there is none
	Term      uint64
	Voters    int
	Nonvoters int // members without a vote

	Relay     string // name of this host's relay; empty if it has none
	Followers int    // number of hosts that use this one as their relay

	Durable     bool   // the log is on disk, not in memory
	First, Last uint64 // range of indexes in this host's log
	Committed   uint64
	Applied     uint64
	Snapshot    uint64 // last entry in the newest snapshot, 0 if there is none
	SnapBytes   int64
	LogBytes    int64 // size of the entries since the snapshot
	Free        int64 // bytes by which the state may still grow; 0: growth is refused
	DiskError   string
	DiffersFrom []string // names of the hosts whose state was found to differ from this one

	// Counters since the daemon started:
	Appended     uint64 // entries submitted to the local raft
	Forwarded    uint64 // entries forwarded to the leader
	Received     uint64 // appended entries that other hosts forwarded
	Snapshots    uint64 // snapshots taken or received
	RelayChanges uint64 // links to a relay that have failed
}

var roles = map[raft.RaftState]string{
	raft.Leader: "leader", raft.Follower: "follower", raft.Candidate: "candidate", raft.Shutdown: "shutdown",
}

// Status returns the node's current status. It must not be called before Start.
func (n *Node) Status() Status {
	r := n.replica
	_ = n.space.check() // refreshes n.space.freeBytes
	leader := r.leader().Address
	id, disk := n.Identity(), n.data.Stats()
	s := Status{
		Cluster: id.Cluster, Host: id.Host, Name: id.Name, Role: roles[r.raft.State()],
		Address: string(r.trans.LocalAddr()), Leader: string(leader), Term: r.raft.CurrentTerm(),
		Committed: r.raft.CommitIndex(), Applied: r.machine.AppliedIndex(), First: disk.FirstIndex,
		Last: disk.LastIndex, LogBytes: disk.LogBytes, Snapshot: disk.SnapshotIndex,
		SnapBytes: disk.SnapshotBytes, Snapshots: disk.Snapshots, Durable: n.data.IsLogOnDisk(),
		Free: max(0, n.space.freeBytes.Load()), DiffersFrom: n.arbiter.differingHosts(),
	}

	s.Appended, s.Forwarded = r.router.Counts()
	s.Received = n.leaderService.received.Load()
	if err := n.data.WriteError(); err != nil {
		s.DiskError = err.Error()
	}

	if f := r.raft.GetConfiguration(); f.Error() == nil {
		for _, m := range f.Configuration().Servers {
			if m.Suffrage == raft.Voter {
				s.Voters++
			} else {
				s.Nonvoters++
			}
		}
	}
	if view := r.view(); view.HasRelays() {
		s.Nonvoters = max(s.Nonvoters, view.HostCount()-s.Voters)
	}

	s.Relay, s.Followers = printable(n.roster.nameOf(raft.ServerID(n.relayState.relayID()))), len(n.relayState.followerIDs())
	s.RelayChanges = n.uplink.relayChanges.Load()
	return s
}
