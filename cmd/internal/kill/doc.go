// Package kill ends a tree of processes, whatever groups and sessions they have made. It needs no
// privileges, starts no process and touches no mount but /proc, the cgroups and fusectl.
//
//	stop each process, parents first ─► until a pass finds no new one ─► kill, children first
//
// Kill takes each step for all trees before the next, so hundreds of them are stopped at once.
//
// The tree is read from /proc. A process whose parent has ended is found only if the Tree has seen
// it before, or if a root is a subreaper (prctl(2)).
//
// Nothing here waits for an exit, since a killed process hangs in its last close on a mount whose
// daemon is stopped. liveness.go decides whether a process can still write, and tree.go which
// processes belong together. Neither an error nor a process that cannot be seen counts as dead.
//
// All PIDs are those that /proc shows.
package kill
