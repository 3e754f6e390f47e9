// Package fs is the file system that lockfs mounts: a fuse.RawFileSystem over one host's lockd.Host. One [FS] is one mount point, in one of
// three mount views. All mounts of a host show the same tree.
//
//	kernel ──requests──► conn.Loop ──► FS methods ──► lockd.Host        lock, convert, commit, make, remove
//	   ▲                                  │  ▲
//	   │                                  │  └── handle (one open file description: lock, rights, draft, notices)
//	   └── INVAL_*, NOTIFY_POLL ◄─────────┴── invalidation.Queue ◄── Host.OnChange (changes that the log brings)
//
// # Where it is
//
//	open a file and take its lock        open.go, lock_request.go
//	flock(2), fcntl(2), ioctl(2)         flock.go, range_locks.go, ioctl.go
//	look at a file after a lost lock     lost_holders.go
//	read a value                         read.go
//	write a value                        write.go; the writes gather in a draft (package draft) until the commit
//	commit a value                       commit.go; close.go calls it at each close, such as the end of a shell's `echo v > file`
//	make, remove and rename files        tree.go; in the view dlmfs dlmfs_requests.go
//	removed files that are still open    orphan.go, open_nodes.go
//	aliases such as db/orders@pr         alias.go (grammar), lookup.go (inodes), alias_files.go (@events, @token, @sequencer)
//	the files below .lockfs              control_root.go (the table of them), control.go (how to add one)
//	changes made on other hosts          invalidation.go (caches of the kernel), inotify.go (events for programs)
//	replies that promise a newest state  freshness.go
//	permissions                          rights.go, visibility.go (hidden names), restrictions.go (read-only, squashed users)
//	rules that differ between views      view.go
//	the errno for an error               errno.go
//	the next daemon takes a mount over   suspend.go, export.go, take_over.go; handover.go has what goes over
//
// # Terms
//
// A node id is the kernel's number for a file or directory: the inode number of the replicated tree, or one with a high bit set
// (node_ids.go). A mount view is a row in a table of rules ([View], viewRules). An alias is a name that asks for something of its file. A
// handle is an open file description. It owns at most one lock, which flock(2), the ioctls and conversions change. A draft is the
// uncommitted writes of a handle. Rights are the permissions of the opener, computed at the OPEN.
//
// # Requests that may wait
//
// OPEN, GETLK, SETLKW, IOCTL, uncached READ, FLUSH, FSYNC and the commits of namespace operations may wait. Before it waits, a handler
// parks its request, so that the loop's next reader takes over (park.go). RELEASE never waits: a goroutine finishes its commit, and later
// requests for the file wait for that goroutine (await.Operations). No mutex of this package is held while a request waits.
//
// # Handing over
//
// A new version of the daemon goes on with the mounts of the running one, with all open files and waiting requests. A handler that waits for
// a lock, a byte range or a notice is idle meanwhile (lockd.Call.Idle), and must have changed nothing before: the next daemon makes its
// request again from the beginning. After such a wait it calls lockd.Call.Proceed. It must not park before it has its place in the
// queue, or a later request may overtake it there. [Suspend] pauses the grants first, so an idle request never has a
// lock that only this daemon knows of. New state of a handle or of a mount belongs in [Handover] too.
//
// # Caches of the kernel
//
// The kernel caches names, listings and attributes, at most until the lease ends. It does not cache values. A read through the page cache
// takes the size from the attributes and the bytes from a page, so a read during a change could return the length of one value with the
// bytes of another. This can happen to a value of a single page too: no lock of the kernel keeps the size from changing between the two,
// and a WRITE to another descriptor's draft or an open with O_TRUNC changes it at once. A program that reads to the end, such as cat(1),
// would append the rest of a longer new value. So every descriptor is FOPEN_DIRECT_IO, with the one exception in sqlite_wal.go. (Memory
// mappings use pages all the same.) A program that reads often can keep a copy of the value: as long as the ctime, which is cached, is
// the same, so is the value (see fillAttr).
//
// A queue of invalidations tells the kernel of each change that the log brings, in order. The replies to OPEN, READ, SETLK(W) and IOCTL
// wait, with a bound, until it has passed on all changes that this host has applied. Requests that the kernel sends under a directory's
// lock (LOOKUP, MKNOD, MKDIR, UNLINK, RMDIR, RENAME, SETATTR) must never wait for the queue, because the queue may be waiting for that
// lock. The same holds for FSYNCDIR. freshness.go says what they do instead.
//
// # Sizes
//
// The kernel keeps one size of each file and uses it without asking. kernel_size.go keeps it right for the holders of locks.
package fs
