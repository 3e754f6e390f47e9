// Package relay has the rules of the tree in which hosts outside raft's configuration follow the
// committed log.
//
//	               leader
//	        ┌────────┼────────┐        raft
//	      voter    voter    spare      the roots
//	     ┌──┴──┐            ┌─┴─┐      entries and snapshots go down, proposals and renewals go up
//	   host   host        host host
//	  ┌─┴─┐
//	host host
//
// No host plans the tree. A host asks a root (a voter or spare) to be its relay. A relay that is
// full names its followers, and the host asks one of them ([Search]). So each host has a bounded
// number of followers, and the depth grows with the logarithm of the number of hosts. A relay tells
// its followers its [Route], which prevents cycles. A host leaves a relay that is silent, cut off
// or behind ([Watch]), and keeps its own followers meanwhile. The tree takes no account of zones.
//
// These rules decide only whether a host makes progress. Locks are safe whatever the tree is: a
// relay sends committed entries only, and a lease depends on the host's own state (package
// lockd/expiry).
//
// The package is pure: the caller passes the time and the random order. Package cluster gives it
// connections, lockd/internal/sim simulated ones.
//
// The Go API of this package has no compatibility promise.
package relay
