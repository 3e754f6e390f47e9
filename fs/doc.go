// Package fs is the file system that lockfs mounts: a fuse.RawFileSystem over one host's
// lockd.Host. One [FS] is one mount point, in one of three mount views. All mounts of a host show
// the same tree.
//
//	kernel ──requests──► conn.Loop ──► FS methods ──► lockd.Host (lock, convert, commit, remove)
//	   ▲                                  │  ▲
//	   │                                  │  └── handle (an open file: lock, rights, draft, notices)
//	   └── INVAL_*, NOTIFY_POLL ◄─────────┴── invalidation.Queue ◄── Host.OnChange (the log)
//
// The Go API of this package has no compatibility promise.
//
// # Where it is
//
// Mounts:
//
//	mount and unmount                     mount.go, fs.go
//	what the mounts of a host share       host_mounts.go
//	rules that differ by mount view       mount_views.go
//	read-only mounts, squashed users      restrictions.go
//	the errno for an error                errno.go
//	the memory that a user is charged     client_memory.go
//	the files below .lockfs               control_dir.go passes them to package controldir
//
// Locks. A request that must wait sleeps in lockd/lock_wait.go, and lockd/lock_wakeup.go wakes it.
//
//	open a file and take its lock         open.go, lock_request.go
//	create a file through an alias        create.go
//	open files, and their ids             handle.go, handle_table.go
//	flock(2), fcntl(2)                    flock.go, range_locks.go
//	ioctl(2)                              ioctl.go; ioctl_directory.go for a directory's descriptor
//	a holder asks for its lease           ioctl_lease.go
//	notices to a holder, and poll(2)      notices.go, poll.go
//	a program checks a lock that it lost  lost_lock_checks.go
//	name@token, name@sequencer            tokens_and_sequencers.go
//	the rules of fenced locks             fence.go
//
// Values:
//
//	read and write a value                read.go, write.go, ioctl_value.go
//	commit a value                        commit.go; close.go calls it at each close
//	commit several values as one          ioctl_update.go
//	`: >FILE` on a file without a value   empty_markers.go
//	the size that the kernel knows        kernel_size.go
//	stores to shared mappings             mappings.go
//	the shared memory of SQLite and LMDB  shared_memory.go
//
// Names and attributes:
//
//	look a name or an alias up            lookup.go
//	list a directory                      readdir.go, readdir_copy.go
//	make, remove and rename               make_remove_rename.go, link.go, dlmfs_requests.go,
//	                                      rename_race.go
//	stat(2), chmod(2), setxattr(2)        attr.go, xattr.go
//	removed files that are still open     unlinked_files.go
//	files that end with their last lock   ephemeral.go
//	calls that are repeated after ESTALE  stale_calls.go
//
// Changes made on other hosts:
//
//	the kernel drops what it has cached   invalidation.go
//	a reply waits until it has done so    freshness.go
//	watchers get inotify events           inotify.go
//	keys too short-lived for either       unannounced_keys.go
//	the daemon's calls in its own mount   daemon_requests.go
//
// The take-over by the next daemon, in the order of its steps:
//
//	the old daemon stops answering        handover_suspend.go
//	it describes its mounts               handover_export.go
//	the data that it sends                handover_format.go
//	the new daemon goes on with them      handover_import.go
//
// The packages below internal know nothing of FS:
//
//	conn, fusemount        the loop that reads the kernel's requests; the mount system call
//	invalidation, inotify  notifications to the kernel; events for watchers
//	pause, thread, await   a gate for suspensions; a thread for own calls; waits between requests
//	controldir             the directory .lockfs
//	virtualfile            open files whose contents the daemon generates, such as name@events
//	alias, sequencer       the grammar of orders@ex and of sequencers
//	rights                 what a user may lock, write and see
//	draft                  the uncommitted writes of a handle
//	nodeid, opennodes      node ids; which nodes are open, and copies of removed ones
//	byterange              the owners of fcntl(2) locks
//	dlmfs                  the names that a host has in the mount view dlmfs
//
// # Terms
//
// A node id is the kernel's number for a file or directory. A mount view is a row in a table of
// rules ([MountView]), while a view alone is a state.View. An alias is a name that asks for
// something of its file. A handle is an open file description. It owns at most one lock, which
// flock(2), the ioctls and conversions change. Its draft is what it has written and not committed,
// and its rights are the permissions of its opener, computed at the OPEN. An unlinked file is a
// file that was removed and is still open.
//
// # Requests that may wait
//
// OPEN, GETLK, SETLKW, IOCTL, uncached READ, FLUSH, FSYNC and the operations on names may wait.
// Before it waits, a handler parks its request, so that the loop's next reader takes over
// (FS.park). RELEASE never waits: a goroutine finishes its commit, and later requests for the file
// wait for that goroutine (HostMounts.unfinished). No mutex of this package is held while a request
// waits.
//
// # The take-over
//
// A new version of the daemon goes on with the mounts of the running one, with all open files and
// waiting requests. A handler that waits for a lock, a byte range or a notice is idle meanwhile
// (lockd.Call.Idle). It must have changed nothing before, because the next daemon makes its request
// again from the beginning. After such a wait it calls lockd.Call.Proceed. It must not park before
// it has its place in the queue, or a later request may overtake it there. [Suspend] pauses the
// grants first, so an idle request never has a lock that only this daemon knows of. New state of a
// handle or of a mount belongs in [Handover] too.
//
// # Caches of the kernel
//
// The kernel caches names, listings and attributes, at most until the lease ends. It does not cache
// values. A read through the page cache takes the size from the attributes and the bytes from a
// page, so a read during a change could return the length of one value with the bytes of another.
// This can happen to a value of a single page too: no lock of the kernel keeps the size from
// changing between the two, and a WRITE to another descriptor's draft or an open with O_TRUNC
// changes it at once. A program that reads to the end, such as cat(1), would append the rest of a
// longer new value. So every descriptor is FOPEN_DIRECT_IO, with the one exception in
// shared_memory.go. (Memory mappings use pages all the same.) A program that reads often can keep a
// copy of the value: as long as the ctime, which is cached, is the same, so is the value (see
// fillAttr).
//
// A queue of invalidations tells the kernel of each change that the log brings, in order. The
// replies to OPEN, READ, SETLK(W) and IOCTL wait, with a bound, until it has passed on all changes
// that this host has applied. Requests that the kernel sends under a directory's lock (LOOKUP,
// MKNOD, MKDIR, UNLINK, RMDIR, RENAME, SETATTR) must never wait for the queue, because the queue
// may be waiting for that lock. The same holds for FSYNCDIR. freshness.go says what they do
// instead.
//
// # Sizes
//
// The kernel keeps one size of each file and uses it without asking. kernel_size.go keeps it right
// for the holders of locks.
package fs
