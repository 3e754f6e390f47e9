// Command limits measures whether work grows faster than its job. For each limit of lockfs it
// builds a load up, lists it and tears it down, at a tenth of the limit and at the limit, on two
// real daemons. It prints the CPU time of each phase, and fails if ten times the size costs more
// than fifteen times as much, or if a host loses its session. make limits runs it, as root.
//
// Usage: limits [-v] [-divide N] PROGRAM [LOAD…]
//
// # Operations that are known to cost more in a crowd
//
//   - An unlock of bytes looks at one wait for each different range that overlaps them.
//   - A wait for bytes, by a process that has or awaits others, passes all waits on which it
//     depends.
//   - A try for a lock that many hosts hold looks at all of them.
//   - A request that must wait asks the kernel about each lock in its way that its process may have
//     inherited.
//   - The first wait of a process with more than 64 descriptors passes all descriptors of their
//     files.
//   - If a process waits both for a directory and for files below it, each of its requests is
//     linked with hundreds of the others.
//   - The aliases @token and @sequencer look at all descriptors of their file if the caller has no
//     lock there, or several.
//   - The move of a directory passes the cached locks below it. It passes all locks below it if a
//     request waits on its old or new path.
//   - The move of a file passes its locks if any process has a tally.
//   - seekdir(3) in a new listing passes the entries before its offset.
//   - The interruption of a wait in an ioctl passes all such waits, in go-fuse.
//   - The failure of a host passes all reported locks if a program reads events.
//   - A new value invalidates each open alias of its file.
//   - A withdrawal from the middle of a queue moves up to half of it. A conversion may pass all of
//     it.
//   - The first request in each mode that waits for a directory passes all its locked entries.
//   - The start and the end of jeopardy pass all locks of the host.
package main
