// Package kill ends a tree of processes, whatever groups and sessions they have made. It needs no
// privileges, starts no process and touches no mount but /proc and the cgroups.
//
//	stop each process, parents first ─► until a pass finds no new one ─► kill, children first
//
// Kill takes each step for all trees before the next, so hundreds of them are stopped at once.
//
// The tree is read from /proc. A process whose parent has ended is found only if the Tree has seen
// it before, if it is in one of the Tree's cgroups, or if a root is a subreaper (prctl(2)).
//
// Nothing here waits for an exit. A killed process that has a descriptor on a FUSE mount hangs in
// its last close while the daemon is stopped. It never runs again, so it counts as dead.
//
// All PIDs are those that /proc shows.
package kill
