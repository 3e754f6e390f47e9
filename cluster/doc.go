// Package cluster is a host's part in its cluster: membership, votes, the election of a leader, and the leader's work for all hosts.
//
//	lockd ── Propose, Renew ──► Node ──► replication ──► raft ──► storage      entries, log and snapshots on disk
//	lockd ◄─ Applied, Restored ───────────────┘            │
//	                                      wire, gossip ◄───┘                   connections, other hosts
//
// A [Node] is opened in two steps. [Open] locks and verifies the data directory and takes the port. It answers whether this host can run at
// all, and changes nothing if not. [Node.Start] applies the log and takes part in the cluster.
//
// # Where things are
//
//	join a cluster           announce.go (the new host), admit.go (the leader)
//	create a cluster         creation.go
//	leave, remove a host     leave.go
//	choose the voters        voters.go
//	choose the spares        spares.go
//	elect a leader           election.go
//	begin and end to lead    leadership.go
//	mix and raise versions   format_level.go
//	send entries to a leader leader_link.go
//	follow a relay           placement.go, relay_link.go; package relay has the rules
//	be a relay               relay_service.go
//	answer other hosts       service.go
//	stop the daemon          shutdown.go
//	the log, snapshots       package storage
//	proposals                package replication
//	raft's faults            package internal/raftadapter
//
// # Stages of a host
//
// A host creates a cluster, or waits until a member lets it join. lockfs.db records the stage before the host acts on it, so after a crash
// a host neither creates a second cluster nor forgets the first one.
//
//	           storage.RequestInit
//	Waiting ───────────────────────► Creating ──► Member ─────────────► Removed
//	   │                                ▲           ▲   Leave, RemoveHost
//	   └── gossip shows a member, ──────┼───────────┘
//	       and its leader admits this   │
//	                          no Join ──┘
//
// # Members and voters
//
// Only the leader changes the members, one at a time. It gives a vote to enough live hosts. An entry is committed once a majority of the
// voters has it on disk. A host without a vote keeps its log in memory. Before it may get a vote, its log moves to disk (prepare.go).
//
// The list of hosts in the state has their names and addresses. All known addresses of a host are dialed, and the host that answers
// must be the expected one (raftadapter.AddressBook).
//
// # Relays
//
// From format level 3 on, raft's configuration has only the voters and a few spares. Every other host follows a relay, which may be any host.
// Its raft runs all the same, and gets the committed log from that relay (raftadapter.RelayedLog). So it can become a spare or a voter at any
// time.
//
// # Leaders
//
// raft elects the leader. The voters make sure that an election starts soon and succeeds: they agree that the leader is gone, and which of
// them has the longest log. A leader that stops transfers its leadership first. A leader whose disk hangs goes silent, so that the others
// elect another one.
//
// # A full disk
//
// [Node.Room] refuses growth while there is still space for the next segment and snapshot. If appends fail all the same, raft steps down
// and proposals fail with storage.ErrNoSpace. The node continues as soon as there is space. No acknowledged entry is lost and reads
// continue, but leases run out.
package cluster
