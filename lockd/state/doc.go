// Package state is the replicated state machine of lockfs. It holds the tree of files and
// directories with their values and attributes, the sessions of the hosts, the locks that sessions
// hold and wait for, byte-range locks, and the list of the cluster's hosts.
//
//	log entry ──► State.Apply ──► []Change   in order: grants, recalls, command results, events
//	                  │
//	                  ▼
//	                State ──► State.View     an immutable copy in O(1), for reads, listings and
//	                                         snapshots
//
// Every host applies the same entries in the same order, and must arrive at the same state and the
// same changes. The package therefore uses no clocks, randomness or goroutines, never depends on
// map iteration order, and does no I/O except to write and read snapshots. Its only source of time
// is the timestamps in commands.
//
// The Go API of this package has no compatibility promise.
//
// # Files
//
//	log entries              entry.go (encoding), entry_steps.go, level.go,
//	                         apply.go (which method carries out which command)
//	results                  change.go, result_code.go
//	data                     state.go, view.go, view_ancestry.go, keyed_tree.go
//	limits                   limits.go, usage.go, reserve.go
//	invariants               check*.go
//	tree                     node.go, tree*.go, link.go, rename.go, removal_check.go,
//	                         unlinked_file.go, key_file.go, slots.go, subtree_*.go
//	values                   value_*.go, generation*.go
//	members of services      member.go, member_index.go
//	attributes               attr.go, xattr*.go, fence.go, lock_delay.go, job_index.go
//	hosts and sessions       host_list.go, transient_hosts.go, session*.go, remote_notices.go
//	host locks               host_lock_*.go, recall.go, grant_sequence.go
//	persistent locks         persistent.go, orphan_*.go, hold_*.go, clock.go
//	byte-range locks         ranges.go, range_*.go
//	deadlocks of processes   report*.go, deadlock_*.go, blockers_below.go, digraph.go,
//	                         process_name.go
//	snapshots and restores   snapshot*.go, restore_time.go, restore_tokens.go
//
// # Sessions and locks
//
// A [Node] is a file or directory: a lockable resource with its value block. A [Session] represents
// a host's daemon for as long as it keeps renewing; session IDs are never reused. Locks belong to
// sessions, and each host grants locks to its own processes under these host locks (package
// lockd/internal/table). The Acquire command raises a host lock, Release lowers it, and the state
// recalls it when it blocks another host's request. Package lockd/queue implements the queuing
// rules.
//
// Hosts also send a [Report] for each process lock or wait that lasts more than a short time.
// Reports are used for listings and for deadlock detection, which follows reports, queues and byte
// ranges. A wait cycle is a [Suspicion] until all hosts involved have confirmed it; its youngest
// wait then becomes the victim.
//
// # Commands are applied exactly once
//
// Each session numbers its commands consecutively. A duplicate is ignored. A command that arrives
// after a gap changes nothing and produces [SeqGap], which makes the host resend everything from
// the gap onward. So does a command that exceeds the entry's step budget (entry_steps.go). A
// command from a session that has ended produces [CommandDone] with [NoSession]. Commands without a
// session are safe to repeat.
//
// # Recalls
//
// For each lock holder, the state tracks the first ordinary request and the first try-lock that the
// lock blocks. Whenever either changes, the holder receives a [Recall] or [RecallCancelled].
// Requests further back cause no recalls, so a queue of a thousand requests needs one recall each
// time the lock changes hands, not a thousand.
//
// # Tokens
//
// Every grant or raise of a host lock takes the next number from a single counter
// (Change.GrantSeq). The counter only increases, and is never below the index of the log entry. A
// fencing token is (View.TokenBase + GrantSeq) << 20 | the host's count of local grants.
//
// # Views and memory
//
// The trees are copy-on-write: tries (package internal/ordered) where the key is a number, interval
// trees for byte ranges (package internal/byterange), and B-trees (google/btree) for all else.
// Reports and persistent locks use a trie and a B-tree together (keyed_tree.go). A copy is O(1),
// and the next change copies only the tree nodes on its path, so a view after every entry costs
// little.
//
// TestMemory records the memory cost of a file. A B-tree whose split nodes share an array, such as
// tidwall/btree, would keep replaced values alive.
//
// Contended locks and sessions are modified in place. Each records the epoch in which it was
// created, and taking a view starts a new epoch, so one that a view shares is cloned before the
// next write. A contended lock's queue is never cloned, and views never read it.
//
// # Caveats
//
// After [State.Apply] returns an error, this binary cannot follow the log: the state must not be
// used again and the daemon must stop. Slices in a [Node] or [Change] are shared with the state and
// must not be modified.
//
// The steps that an entry spends determine when its commands are applied, and therefore which host
// gets a lock. Every step charge, and all of deadlock detection, is thus part of the format level.
// That code may be moved and renamed, but never tuned. Fixing a panic needs no new level, because a
// panic produces no result that hosts could disagree on.
package state
