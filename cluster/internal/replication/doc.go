// Package replication carries entries between this host and the cluster's log. It belongs to
// package cluster, which decides on members and leaders.
//
//	lockd ── entries ──► EntryRouter ──────┬─ this host leads ─────► raft ─► Transport ─► followers
//	      ── renewals ─► SessionExpirer ───┤                          │
//	                                       └─ LeaderStream ──► leader's FollowerStream
//	lockd ◄─ changes ─── StateMachine ◄───────────────────────────────┘  committed entries
//
// An [EntryRouter] holds entries until there is a leader. It gives them to raft if this host leads,
// else to the [LeaderStream], which sends them to the leader. There the [FollowerStream] proposes
// them. The [SessionExpirer] does the same for renewals of sessions, and on the leader it ends the
// sessions that were not renewed in time. The same streams carry linearizable reads.
//
// The [StateMachine] applies committed entries to the state. Package raftadapter has the transport
// and all corrections of raft.
//
// A host outside raft's configuration has a LeaderStream to its relay instead. The relay's
// [FeedSender] sends it a feed: a stream of routes, committed entries and snapshots. Its
// [FeedReceiver] gives the log to its own raft, through the raftadapter.RelayedLog.
package replication
