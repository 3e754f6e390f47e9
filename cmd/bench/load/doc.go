// Package load implements the workloads for `lockfs bench` and for the comparison with other lock
// services. They run against any service that implements Client. workload.go lists the workloads,
// which are named W1, W2 and so on.
//
//	Pool ─► workers: round                                  (one JSON line in)
//	     ◄─ prepared, ran, held, checked, cleaned up        (one JSON line out each;
//	                                                         all workers take a step together)
//
// A worker is either a process (for file systems, whose calls block a thread) or a goroutine (for
// services with a client library). All workers run on one machine. When they contend for a lock,
// each records itself as the holder in a shared page of memory, the arena. A workload fails without
// results if two workers hold the same lock, if a held lock is granted to another client, if the
// clients' counts do not add up, or if a reader sees a value go back to an older version.
//
// The package makes no compatibility promise. It is outside internal only because tests import it.
package load
