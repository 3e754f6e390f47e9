// Package hostcall carries one lock manager's requests to another's, such as who holds a resource,
// or to revoke a lock. They bypass the log, because only a lock's own host knows the answer.
//
//	lockd ──► Caller ── gRPC ──► Service ──► lockd on the other host
//
// A [Caller] has the methods of lockd.Log that name a host, and keeps its connections briefly for
// reuse. A [Service] answers them. Both sides of each RPC are in one file, so that the encoding is
// next to the decoding.
package hostcall
