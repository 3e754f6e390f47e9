// Package load has the workloads that `lockfs bench` and the comparison with other lock services
// measure. They run on every service that implements Client. workload.go has the table of
// workloads.
//
//	Pool ─► workers: round                                  (one JSON line in)
//	     ◄─ prepared, ran, held, checked, cleaned up        (one JSON line out each;
//	                                                         all workers take a step together)
//
// A worker is a process (for file systems, whose calls block a thread) or a goroutine (for services
// with a client library). All workers run on one machine. When they contend for a lock, they share
// a page of memory, the arena, where each records itself as the holder. A workload fails, and gives
// no figures, if two workers hold one lock, if a held lock is granted to another client, if the
// counts of the clients do not add up, or if a reader sees an older value than before.
//
// The package has no compatibility promise. It is outside of internal only because tests import it.
package load
