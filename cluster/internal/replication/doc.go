// Package replication carries entries between this host and the cluster's log. It is used by
// package cluster, which manages membership and leadership.
//
//	lockd ── entries ──► EntryRouter ──────┬─ this host leads ─────► raft ─► Transport ─► followers
//	      ── renewals ─► SessionExpirer ───┤                          │
//	                                       └─ LeaderStream ──► leader's FollowerStream
//	lockd ◄─ changes ─── StateMachine ◄───────────────────────────────┘  committed entries
//
// An [EntryRouter] holds entries until there is a leader. If this host is the leader, it submits
// them to raft. Otherwise the [LeaderStream] sends them to the leader, where a [FollowerStream]
// proposes them. The [SessionExpirer] does the same for session renewals, and on the leader it
// expires sessions that were not renewed in time. The same streams carry linearizable reads.
//
// The [StateMachine] applies committed entries to the state. Package raftadapter contains the
// transport and all corrections to raft.
//
// A host outside the Raft configuration connects its LeaderStream to a relay instead. The relay's
// [FeedSender] sends it a feed, which is a stream of routes, committed entries and snapshots. The
// host's [FeedReceiver] passes these to the local raft through raftadapter.RelayedLog.
package replication
