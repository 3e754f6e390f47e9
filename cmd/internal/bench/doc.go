// Package bench implements `lockfs bench`, which measures lock performance with real processes on
// real mounts, on one or several hosts of a cluster. The workloads are in package load.
//
// With --beside, it makes the same calls in a second directory as a baseline. Rounds alternate
// between the two, so that other load on the machine affects both equally.
package bench
