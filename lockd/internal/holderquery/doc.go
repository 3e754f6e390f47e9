// Package holderquery asks other hosts about the holders of one resource, for what the replicated
// state cannot tell:
//
//   - Who holds it. A lock is reported only once it is 50 ms old, so by the reports alone, a key
//     that changes hands faster than that would always look free (client.go).
//   - Whether the holder of its PW or EX lock has committed its value (writers.go).
//   - Whether a reported writer has ended, although its stalled host has not withdrawn the report
//     (shown_writers.go).
//
// A [Client] keeps the answers briefly, and leaves a host alone for a while once it has failed to
// answer. Listings then go by that host's reports. Package lockd answers the queries, and its tests
// cover this package, because they need several hosts.
package holderquery
