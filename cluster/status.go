package cluster

import "github.com/hashicorp/raft"

// Status describes this host's part in the cluster, for listings.
type Status struct {
	Cluster   string // id
	Host      string // id
	Name      string
	Role      string // leader, follower, candidate or shutdown
	Address   string // as the other hosts use it
	Leader    string // address of the leader, empty if there is none
	Term      uint64
	Voters    int
	Nonvoters int // members without a vote

	Relay     string // name of the host that this one follows; empty: it has no relay
	Followers int    // hosts that have this one as their relay

	Durable     bool   // the log is on disk, not in memory
	First, Last uint64 // entries in the log of this host
	Committed   uint64
	Applied     uint64
	Snapshot    uint64 // last entry in the newest snapshot, 0 if there is none
	SnapBytes   int64
	LogBytes    int64 // of entries since the snapshot
	Free        int64 // bytes by which the state may still grow; 0: growth is refused
	DiskError   string
	DiffersFrom []string // names of the hosts whose state was found to differ from this one

	// Since the start:
	Appended     uint64 // entries that this host gave to its own raft
	Forwarded    uint64 // entries that it sent to the leader
	Received     uint64 // appended entries that other hosts sent
	Snapshots    uint64 // taken or received
	RelayChanges uint64 // links to a relay that have failed
}

var roles = map[raft.RaftState]string{
	raft.Leader: "leader", raft.Follower: "follower", raft.Candidate: "candidate", raft.Shutdown: "shutdown",
}

// Status returns the present status. Valid after Start.
func (n *Node) Status() Status {
	r := n.replica
	_ = n.space.check() // updates n.room
	leader := r.leader().Address
	id, disk := n.Identity(), n.data.Stats()
	s := Status{
		Cluster: id.Cluster, Host: id.Host, Name: id.Name, Role: roles[r.raft.State()],
		Address: string(r.trans.LocalAddr()), Leader: string(leader), Term: r.raft.CurrentTerm(),
		Committed: r.raft.CommitIndex(), Applied: r.machine.AppliedIndex(), First: disk.FirstIndex,
		Last: disk.LastIndex, LogBytes: disk.LogBytes, Snapshot: disk.SnapshotIndex,
		SnapBytes: disk.SnapshotBytes, Snapshots: disk.Snapshots, Durable: n.data.IsLogOnDisk(),
		Free: max(0, n.space.freeBytes.Load()), DiffersFrom: n.comparer.differingHosts(),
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
