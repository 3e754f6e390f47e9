// Package storage keeps what a host needs of its cluster after a restart: the replicated log,
// snapshots of the state, and the small file lockfs.db. It belongs to package cluster, which runs
// raft on top of it.
//
//	Lock ──► LockedDirectory ──► Open ──► Directory
//	verifies, changes nothing               ├─ Log        DiskLog, raft's log store      log/*.wal
//	                                        ├─ Snapshots  SnapshotStore, raft's too      snapshots/*
//	                                        └─ Store      term, vote, identity and more  lockfs.db
//
// [Lock] locks a data directory against other daemons and verifies everything in it. [Open] opens
// it for use. [Restore] makes a new data directory from an operator's snapshot, which
// [SaveSnapshot] writes.
//
// The Go API of this package has no compatibility promise.
//
// # What is on disk
//
//	lock         flock of the running daemon, and its pid
//	lockfs.db    the host's identity, raft's term and vote, the list of the log's segments, the
//	             mounts of the last run, addresses of other hosts, whether the log is in memory,
//	             the snapshot that last replaced the log, and an entry that was applied
//	log/         the log's segments, 4 MiB each, and a reserve of two more
//	snapshots/   the newest snapshot
//	init         RequestInit asks for a new cluster; init.answer says why there is none
//	old-TIME/    the former contents, moved aside by a reset
//
// An entry is on disk before it is applied or answered; entries that are appended together share
// one fsync. A snapshot is taken after 32,768 entries or 16 MiB of them (or the size of the last
// snapshot, if that is more). The log before it is then dropped, except for the last 8 MiB, at most
// 4,096 entries. So the disk holds at most twice the size of the state and some 40 MiB, the reserve
// included, and the entries that are appended while a snapshot is written; 16 MiB more while a
// snapshot is sent to another host.
//
// # Damage
//
// A crash leaves a torn batch at the end of the log, unfinished snapshots, and files that were
// about to be removed. The package tells these from damage (segments.go) and repairs them. It never
// works around damage: an older snapshot or a shorter log would silently undo acknowledged changes.
// Every entry and every value has a checksum, which is checked at each read, and at each start but
// that of a take-over. One kind of damage looks like a crash: after a power failure, sectors of the
// very last batch that seem never written. After a clean stop even that is noticed.
//
// # A full disk
//
// Segments are allocated whole, so an append needs no space until the next segment. When there is
// no space for that one, the reserve is given up. When the reserve is used up too, appends fail
// until there is space again.
//
// # A log in memory
//
// A host without a vote keeps its log in memory ([Directory.KeepLogInMemory]) and starts again from
// its snapshot. Before it may get a vote, its log moves to disk for good
// ([Directory.MoveLogToDisk]).
package storage
