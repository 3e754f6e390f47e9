// Package state is the replicated state machine of lockfs. It holds the tree of files and
// directories with their values and attributes, the sessions of the hosts, the locks that sessions
// hold and wait for, byte-range locks, and the list of the cluster's hosts.
//
//	log entry ──► State.Apply ──► []Change   the results in order: grants, recalls, answers, events
//	                  │
//	                  ▼
//	                State ──► State.View     an immutable copy in O(1), for reads, listings and
//	                                         snapshots
//
// Every host applies the same entries in the same order, so every host reaches the same state and
// the same changes. Therefore the package uses no clock, randomness, goroutine or map order, and no
// I/O except to write and read snapshots. The only time is the one that a command carries.
//
// The Go API of this package has no compatibility promise.
//
// # Files
//
//	log entries              entry.go (encoding), entry_steps.go, level.go,
//	                         apply.go (which method carries out which command)
//	results                  change.go, result_code.go
//	data                     state.go, view.go, limits.go, usage.go
//	invariants               check*.go
//	tree                     node.go, tree*.go, link.go, rename.go, removal_check.go,
//	                         unlinked_file.go, slots.go, subtree_*.go
//	values                   value_*.go, generation*.go
//	attributes               attr.go, xattr*.go, fence.go, lock_delay.go
//	hosts and sessions       host_list.go, session*.go, remote_notices.go
//	host locks               host_lock_*.go, recall.go, grant_sequence.go
//	persistent locks         persistent.go, orphan_lock.go, terms.go, hold_label.go, clock.go
//	byte-range locks         ranges.go, range_*.go
//	deadlocks of processes   report*.go, deadlock_*.go, blockers_below.go, digraph.go
//	snapshots                snapshot*.go
//
// # Sessions and locks
//
// A [Node] is a file or directory, and so a resource with its value block. A session is one run of
// a host's daemon; its ID is never used again. Locks belong to sessions: a host shares its host
// locks out to its processes by itself (package lockd/internal/table). The command Acquire raises a
// host lock, Release lowers it, and the state recalls it when it blocks a request of another host.
// Package lockd/queue has the rules of the queues.
//
// Hosts also send a [Report] of each lock and wait of a process that is older than a short time.
// The reports serve listings and the search for deadlocks, which follows reports, queues and byte
// ranges. A cycle of waits is a [Suspicion] until all its hosts have confirmed it; then its
// youngest wait becomes the victim.
//
// # Commands are applied exactly once
//
// The sequence number of a session's command must be that of the session's last command plus one. A
// repeated command is ignored. A command after a gap changes nothing and is answered with [SeqGap],
// and the host sends all commands from the gap on again. A command of a session that has ended is
// answered with [CommandDone] and [NoSession]. Commands without a session are harmless when
// repeated. [SeqGap] also answers the commands for which an entry has no steps left
// (entry_steps.go).
//
// # Recalls
//
// For each holder of a lock, the state knows the first request that the lock blocks, and the first
// try among them. Whenever one of these two changes, the holder receives a [Recall] or
// [RecallCancelled]. Each waiting request causes only one recall at a time, so a queue of a
// thousand requests needs one recall for each hand-over and not a thousand.
//
// # Tokens
//
// Each grant and each raise of a host lock takes the next number of one counter (Change.GrantSeq).
// The counter only grows and is never below the index of the log entry. A token is
// (View.TokenBase + GrantSeq) << 20 | the host's own count.
//
// # Views and memory
//
// The trees are copy-on-write: tries (package internal/ordered) where the key is a number, interval
// trees for byte ranges (package internal/byterange), and B-trees (google/btree) for all else.
// Reports and persistent locks use a trie and a B-tree together (keyed_tree.go). A copy is O(1),
// and the next change copies only the tree nodes on its path, so a view after every entry costs
// little.
//
// TestMemory has the bytes of a file. A B-tree whose split nodes share an array, as tidwall/btree,
// would keep replaced values in memory.
//
// Contended locks and sessions are written in place. They carry the epoch in which they were made,
// and are cloned before a write once a view shares them. The queue of a contended lock is never
// cloned, and no view reads it.
//
// # Caveats
//
// After an error of [State.Apply], this program cannot follow the log: the state must not be used
// any further and the daemon must stop. Slices in a [Node] or [Change] are shared with the state
// and must not be written to.
//
// The steps that an entry spends decide when its commands apply, and so which host gets a lock.
// Therefore every charge of steps, and the whole search for deadlocks, belongs to the format level.
// They may be moved and renamed, but never tuned. A panic is no result, so its cure needs no level.
package state
