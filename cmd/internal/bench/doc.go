// Package bench is `lockfs bench`: it measures the speed of locks with processes that use them on
// real mounts, of one host or of several hosts of a cluster. Package load has the workloads.
//
// With --beside it makes the same calls in a second directory. The rounds alternate between the
// two, so that other load on the machine affects both alike.
package bench
