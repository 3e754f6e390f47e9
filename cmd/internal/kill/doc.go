// Package kill kills a tree of processes, even if they have created their own process groups or
// sessions. It needs no privileges, starts no processes, and accesses no file systems other than
// /proc, the cgroups and fusectl.
//
//	stop each process, parents first ─► until a pass finds no new one ─► kill, children first
//
// Kill performs each step for all trees before the next step, so that hundreds of trees are stopped
// almost simultaneously.
//
// The tree is read from /proc. A process whose parent has exited is found only if the Tree has seen
// it before, or if a root is a subreaper (see prctl(2)).
//
// Nothing here waits for a process to exit, because a killed process hangs in its final close if
// the mount's daemon is stopped. Instead, a process counts as dead once it cannot write anymore
// (liveness.go). A process that cannot be inspected counts as alive. tree.go decides which
// processes belong to a tree.
//
// All PIDs are as shown in /proc, which may belong to an outer PID namespace.
package kill
