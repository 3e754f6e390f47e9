// Package relay contains the rules for the relay tree, through which hosts outside the Raft
// configuration receive the committed log.
//
//	               leader
//	        ┌────────┼────────┐        raft
//	      voter    voter    spare      the roots
//	     ┌──┴──┐            ┌─┴─┐      entries and snapshots go down, proposals and renewals go up
//	   host   host        host host
//	  ┌─┴─┐
//	host host
//
// The tree is not planned centrally. A host asks a root (a voter or spare) to be its relay. A relay
// that is full lists its followers, and the host asks one of those instead ([Search]). Each host
// therefore has a bounded number of followers, and the depth grows logarithmically with the number
// of hosts. A relay sends its followers its [Route], which prevents cycles. A host abandons a relay
// that is unresponsive, partitioned or lagging ([Watch]), and keeps its own followers while it
// looks for another. The tree ignores zones.
//
// These rules affect only liveness. Locks are safe in any tree, because a relay sends only
// committed entries, and a lease depends on the host's own state (package lockd/expiry).
//
// The package is pure: the caller supplies the time and the randomness. Package cluster drives it
// with real connections, and lockd/internal/sim with simulated ones.
//
// The Go API of this package has no compatibility promise.
package relay
