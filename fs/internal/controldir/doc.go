// Package controldir implements the .lockfs directory in the root of a mount. Its files show the
// locks and the state of the cluster, and accept commands for the daemon. The contents are neither
// stored nor cached by the kernel: they are computed on each LOOKUP, OPEN and READDIR.
//
// Package fs forwards requests for these nodes to an [FS], and tracks the open files. The FS
// depends on the host's lock listings, a permission checker, and a way to wake pollers: see
// [Options].
//
// # Source layout
//
//	FUSE request handlers                fs.go
//	the table of names in .lockfs        root.go
//	held/ and waiting/                   held_and_waiting.go, listing_cache.go, entries_ioctl.go
//	revoking by deleting from held/      revoke.go
//	control                              command.go
//	status, digest, metrics, events      status.go
//	deadlocks, history, snapshot         deadlocks.go, history.go, snapshot.go
//	jobs, services                       jobs.go, services.go
//	events, jobs and services of a path  named_file.go
//	hosts/, tree/                        hosts.go, tree.go
//	name@nl,status                       resource_status.go
//	dir/.lock@nl,values                  directory_values.go
//	the key=value file format            key_value.go
//	state handed over in a reload        handover.go
//
// To add a file, write a type that embeds publicFile or privateFile (node.go) and has an open
// method, as in status.go. Then add it to the table in root.go.
package controldir
