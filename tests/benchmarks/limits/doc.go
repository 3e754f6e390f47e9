// Command limits checks that the cost of operations grows no faster than their size. For each
// lockfs limit, it builds up a load on two real daemons, lists it and tears it down, once at a
// tenth of the limit and once at the limit. It prints the CPU time of each phase, and fails if ten
// times the size costs more than fifteen times as much, or if a host loses its session. Run it as
// root with make limits.
//
// Usage: limits [-v] [-divide N] PROGRAM [LOAD…]
//
// The last LOAD, "followers", is a report instead. For each package, it prints the CPU use of an idle
// follower of 1,000 members, and how soon that follower knows that a member was killed.
//
// # Operations whose cost is known to grow with the number of locks or waiters
//
//   - Unlocking a byte range checks one waiter for each distinct range that overlaps it.
//   - A byte-range wait by a process that holds or waits for other ranges visits every wait that
//     it depends on.
//   - A try-lock on a lock that many hosts hold checks all of those hosts.
//   - A request that has to wait queries the kernel about each blocking lock that its process may
//     have inherited.
//   - The first wait of a process with more than 64 descriptors scans all descriptors of those
//     files.
//   - If a process waits for both a directory and files below it, each of its requests is linked
//     to hundreds of the others.
//   - The @token and @sequencer aliases scan all descriptors of their file, unless the caller has
//     exactly one lock on it.
//   - Moving a directory scans the cached locks below it, or all locks below it if a request is
//     waiting on its old or new path.
//   - Moving a file scans its locks if any process has a per-process index.
//   - seekdir(3) on a new directory stream scans the entries before the offset.
//   - Interrupting a wait in an ioctl makes go-fuse scan all such waits.
//   - A host failure scans all reported locks if any program is reading events.
//   - Opening DIR/.lock@nl,values scans the directory, so a follower does that after each change.
//   - Committing a value invalidates every open alias of its file.
//   - Withdrawing a request from the middle of a queue moves up to half of the queue. A conversion
//     may scan the whole queue.
//   - For each mode, the first request that waits for a directory scans all its locked entries.
//   - Entering and leaving jeopardy scans all locks of the host.
package main
