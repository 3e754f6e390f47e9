// Package storage persists what a host needs to rejoin its cluster after a restart: the replicated
// log, snapshots of the state, and a small database, lockfs.db. Package cluster runs raft on top of
// it.
//
//	Lock ──► LockedDirectory ──► Open ──► Directory
//	verifies, changes nothing               ├─ Log        DiskLog, raft's log store      log/*.wal
//	                                        ├─ Snapshots  SnapshotStore, for raft        snapshots/*
//	                                        └─ Store      term, vote, identity and more  lockfs.db
//
// [Lock] locks a data directory against other daemons and verifies its contents. [Open] then opens
// it for use. [Restore] creates a new data directory from an operator's snapshot, the backup format
// that [SaveSnapshot] writes.
//
// The Go API of this package has no compatibility promise.
//
// # On-disk layout
//
//	lock         flocked by the running daemon; contains its PID, a join mark (WriteJoinMark)
//	             or a note for the daemon that takes over (Directory.LeaveReloadNote)
//	lockfs.db    the host's identity, raft's term and vote, the list of log segments, the last
//	             daemon's mounts, other hosts' addresses, whether the log is in memory, the
//	             snapshot that last replaced the log, and the AppliedMark
//	local.secret what the peers of a host without TLS must be able to read (ReadLocalSecret)
//	log/         the log segments, 4 MiB each, and a reserve the size of two more
//	snapshots/   the latest snapshot
//	init         a request to create a cluster (RequestInit); init.answer holds any error
//	old-TIME/    the previous contents, moved aside by a reset
//
// An entry is on disk before it is applied or acknowledged, and entries that are appended together
// share one fsync. A snapshot is taken after 32,768 entries or 16 MiB of entries (or the size of
// the last snapshot, if that is larger). The log is then compacted, keeping the last 8 MiB but at
// most 4,096 entries. Disk usage is therefore at most twice the size of the state plus about 40
// MiB, including the reserve. Add to that the entries appended while a snapshot is being written,
// and 16 MiB while one is being sent to another host.
//
// # Corruption
//
// A crash can leave a torn batch at the end of the log, unfinished snapshots, and files that were
// about to be removed. The package distinguishes these from corruption (see segments.go) and
// repairs them. It never works around corruption, because falling back to an older snapshot or a
// shorter log would silently undo acknowledged changes. Every log entry and stored value has a
// checksum, which is verified on each read, and at startup except during a reload. One kind of
// corruption is indistinguishable from a crash: zeroed sectors in the very last batch after a power
// failure. After a clean shutdown, even that is detected.
//
// # Full disks
//
// Segments are preallocated, so appends need no new space until the next segment. If there is no
// space for that segment, the reserve is released. Once the reserve is used up too, appends fail
// until space is freed.
//
// # In-memory logs
//
// A nonvoter keeps its log in memory ([Directory.KeepLogInMemory]) and restarts from its snapshot.
// Before it can become a voter, its log permanently moves to disk ([Directory.MoveLogToDisk]).
package storage
