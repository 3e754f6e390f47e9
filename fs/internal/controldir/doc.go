// Package controldir is the directory .lockfs in the root of a mount. Its files show the locks and
// the state of the cluster, and take commands to the daemon. Nothing of it is stored, and the
// kernel caches nothing of it: each LOOKUP, OPEN and READDIR computes its answer anew.
//
// Package fs passes the requests for these nodes to an [FS], and keeps the files that it opens. The
// FS needs the listings of the host, the rights of the caller, and a way to wake a poll: see
// [Options].
//
// # Where it is
//
//	the requests of the kernel           fs.go
//	the table of names in .lockfs        root.go
//	held/ and waiting/                   held_and_waiting.go, listing_cache.go, entries_ioctl.go
//	the removal of a file in held/       revoke.go
//	control                              command.go
//	status, digest, metrics, events      status.go
//	deadlocks, history, snapshot         deadlocks.go, history.go, snapshot.go
//	jobs                                 jobs.go
//	hosts/, tree/                        hosts.go, tree.go
//	the key=value format of the files    key_value.go
//	what the next daemon takes over      handover.go
//
// To add a file, write a type that embeds publicFile or privateFile (node.go) and has an open
// method, as in status.go. Then add its line to the table in root.go.
package controldir
