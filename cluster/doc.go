// Package cluster runs a host's side of the cluster. It manages membership and voters, elects a
// leader, and does the leader's work on behalf of all hosts.
//
//	lockd ── Propose, Renew ──► Node ──► replication ──► raft ──► storage      on disk
//	lockd ◄─ Applied, Restored ───────────────┘            │
//	                                      wire, gossip ◄───┘                   other hosts
//
// A [Node] starts in two steps. [Open] locks and verifies the data directory and binds the ports.
// It determines whether this host can run at all, and changes nothing if it cannot. [Node.Start]
// then applies the log and starts communicating with the cluster.
//
// The Go API of this package has no compatibility promise.
//
// # Components of a Node
//
// node.go creates and connects the components of a Node. The first group below holds what this host
// knows. The second group acts on that knowledge, mostly in goroutines of their own, which wake each
// other through channels (wakeups.go).
//
//	localHost          settings; ready, failed or stopping     local_host.go, removed_hosts.go
//	diskSpace          free disk space                         disk_space.go
//	replica            raft, the log and the state             replica.go, snapshots.go, log_end.go,
//	                                                           log_to_disk.go, linearizable_reads.go
//	roster             the other hosts, and gossip             roster.go, host_census.go,
//	                                                           own_description.go, join_errors.go
//	relayState         this host's relay and followers         relay_state.go
//	placement          whether this host needs a relay         relay_placement.go
//	probation          keeps a second cluster from starting    second_cluster.go, former_cluster.go
//
//	elector            starts elections                        election.go, election_refusals.go
//	leadershipManager  starts, ends and transfers leadership   leadership.go, witness.go,
//	                                                           leadership_transfer.go, leadership_mtu.go,
//	                                                           full_leader.go, unreached_leader.go
//	stateArbiter       stops this host if its state is wrong   state_arbitration.go
//	stateComparer      detects that two hosts' states differ   state_comparison.go, checkpoints.go
//	uplink             connects to the leader or a relay       leader_link.go, relay_link.go
//	leaderService      serves followers, as the leader         leader_service.go
//	relayService       serves followers, as a relay            relay_service.go, relay_refusal.go
//	membership         changes membership, as the leader       membership.go, join_admission.go,
//	                                                           member_removal.go, voter_change.go,
//	                                                           spares.go, join_clone.go,
//	                                                           transient_hosts.go
//	memberWatcher      reacts to changes in other hosts        member_watcher.go, voter_review.go,
//	                                                           disk_problems.go
//	creator            creates a cluster                       cluster_creation.go
//	announcer          asks the leader to admit this host      join_announcer.go
//	leaver             asks the leader to remove a host        leave.go
//	upgrader           raises the format level                 format_upgrade.go, format_level.go
//	hostcall.Caller    queries other hosts about their locks   package hostcall
//
// The Node itself does the rest:
//
//	connect the components           node.go, wakeups.go
//	call the lock manager            host.go
//	open, start and stop             open.go, config.go, listener.go, raft_start.go, shutdown.go
//	make the local secret            local_secret.go
//	stop if this host has diverged   divergence.go
//	stop if the cluster is replaced  retirement.go
//	keep a clone out of Raft         moved_voter.go
//	refuse too old a version         oldest_version.go, oldest_level.go
//	serve RPCs from other hosts      rpc_service.go
//	describe the cluster             status.go, host_list.go, majority_contact.go
//	save a snapshot for a backup     operator_snapshot.go
//	hand over during a reload        handover.go
//	validate settings in advance     reload_check.go, join_check.go, reset_check.go
//	error kinds                      errors.go
//
// Package storage keeps the log and snapshots on disk. Package replication carries entries to the
// log, and expires sessions that were not renewed. Package raftadapter corrects the raft library,
// and package relay contains the rules for relays. Package voterchoice ranks the hosts as voters
// and spares.
//
// # Stages of a host
//
// A host either creates a cluster or waits to be admitted to one. It records each stage in
// lockfs.db before acting on it, so after a crash it neither creates a second cluster nor forgets
// the first.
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
// Only the leader changes the membership, one change at a time. It promotes live hosts to voters
// until there are enough. An entry is committed once a majority of the voters has it on disk. A
// nonvoter keeps its log in memory, and moves it to disk before it is promoted (log_to_disk.go).
//
// The host list in the replicated state holds each member's name and address. To reach a host, we
// dial all of its known addresses and verify which host responds (raftadapter.AddressBook).
//
// # Relays
//
// From format level 3 on, the Raft configuration contains only the voters and a few spares,
// together called the roots. Every other host follows a relay, which can be any host. Such a host
// still runs raft, and feeds it the committed log from the relay (raftadapter.RelayedLog), so it
// can become a spare or a voter at any time.
//
// # Leaders
//
// Raft elects the leader, but the voters make sure that the election starts promptly and succeeds:
// they first agree that the leader is gone, and on which of them has the longest log. A leader that
// shuts down transfers leadership first. A leader whose disk hangs stops sending heartbeats, so
// that the other voters replace it. One whose full packets vanish tells another voter to take over.
//
// # A full disk
//
// [Node.CheckSpace] refuses to let the state grow while there is still space for the next log
// segment and snapshot. A leader in that situation transfers leadership to a voter with free space.
// If appends fail anyway, raft steps down and proposals fail with storage.ErrNoSpace until space is
// available again. No acknowledged entry is lost and reads keep working, but leases expire.
package cluster
