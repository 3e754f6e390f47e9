// Package cluster is a host's part in its cluster: membership, votes, the election of a leader, and
// the leader's work for all hosts.
//
//	lockd ── Propose, Renew ──► Node ──► replication ──► raft ──► storage      on disk
//	lockd ◄─ Applied, Restored ───────────────┘            │
//	                                      wire, gossip ◄───┘                   other hosts
//
// A [Node] is opened in two steps. [Open] locks and verifies the data directory and takes the port.
// It answers whether this host can run at all, and changes nothing if not. [Node.Start] applies the
// log and takes part in the cluster.
//
// The Go API of this package has no compatibility promise.
//
// # The parts of a Node
//
// A Node consists of parts, which node.go makes and connects. The first ones hold what this host
// knows. The others act on it, most of them in a goroutine of their own. A part wakes the goroutine
// of another one through a channel (wakeups.go).
//
//	localHost         the settings; ready, failed or stopping  local_host.go, removed_hosts.go
//	diskRoom          the free space on the disk               disk_space.go
//	replica           raft, the log and the state              replica.go, snapshots.go, log_end.go,
//	                                                           log_to_disk.go, linearizable_reads.go
//	roster            the other hosts, and gossip              roster.go, host_census.go,
//	                                                           own_description.go, join_errors.go
//	relayState        this host's relay and its followers      relay_state.go
//	placement         whether this host needs a relay          relay_placement.go
//
//	elector           starts an election                       election.go, election_tally.go
//	leadershipKeeper  begins, ends and transfers a leadership  leadership.go, witness.go,
//	                                                           leadership_transfer.go, full_leader.go,
//	                                                           unreached_leader.go
//	uplink            links this host to the leader or a relay leader_link.go, relay_link.go
//	leaderService     serves the links to the leader           leader_service.go
//	relayService      serves the links to a relay              relay_service.go, relay_refusal.go
//	membership        changes the members, on the leader       membership.go, join_admission.go,
//	                                                           member_removal.go, voter_change.go,
//	                                                           spares.go, join_clone.go,
//	                                                           transient_hosts.go
//	memberWatcher     acts on news about other hosts           member_watcher.go, voter_review.go,
//	                                                           voter_choice.go
//	creator           creates a cluster                        cluster_creation.go
//	announcer         asks the leader to admit this host       join_announcer.go
//	leaver            asks the leader to remove a host         leave.go
//	upgrader          raises the format level                  format_upgrade.go, format_level.go
//	stateComparer     notices a host whose state differs       state_comparison.go
//	hostCaller        asks another host about its locks        host_calls.go, lock_*.go
//
// The Node itself has the rest:
//
//	open, start and stop          open.go, config.go, listener.go, raft_start.go, shutdown.go
//	stop at a lost history        divergence.go
//	stop when replaced            retirement.go
//	stay out of Raft as a clone   moved_voter.go
//	answer other hosts            rpc_service.go
//	describe the cluster          status.go, host_list.go, majority_contact.go
//	save an operator's snapshot   operator_snapshot.go
//	pass on to the next run       handover.go
//	check settings beforehand     take_over_check.go, join_check.go
//	the kinds of its errors       errors.go
//
// Package storage keeps the log and the snapshots on disk. Package replication carries entries to
// the log, and ends the sessions that were not renewed. Package raftadapter corrects raft, and
// package relay has the rules for relays.
//
// # Stages of a host
//
// A host creates a cluster, or waits until a member lets it join. lockfs.db records the stage
// before the host acts on it, so after a crash a host neither creates a second cluster nor forgets
// the first one.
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
// Only the leader changes the members, one at a time. It gives a vote to enough live hosts. An
// entry is committed once a majority of the voters has it on disk. A host without a vote keeps its
// log in memory. Before it may get a vote, its log moves to disk (log_to_disk.go).
//
// The list of hosts in the state has their names and addresses. All known addresses of a host are
// dialed, and the host that answers must be the expected one (raftadapter.AddressBook).
//
// # Relays
//
// From format level 3 on, raft's configuration has only the voters and a few spares. Every other
// host follows a relay, which may be any host. Its raft runs all the same, and gets the committed
// log from that relay (raftadapter.RelayedLog). So it can become a spare or a voter at any time.
//
// # Leaders
//
// raft elects the leader. The voters make sure that an election starts soon and succeeds: they
// agree that the leader is gone, and which of them has the longest log. A leader that stops
// transfers its leadership first. A leader whose disk hangs goes silent, so that the others elect
// another one.
//
// # A full disk
//
// [Node.Room] refuses growth while there is still space for the next segment and snapshot. A
// leader then transfers its leadership to a voter that has room. If appends fail all the same, raft
// steps down and proposals fail with storage.ErrNoSpace. The node continues as soon as there is
// space. No acknowledged entry is lost and reads continue, but leases run out.
package cluster
