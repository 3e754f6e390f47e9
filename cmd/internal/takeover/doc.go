// Package takeover defines the reload protocol, by which a new daemon process takes over the mounts
// and locks of the running one. It also implements the old daemon's side, [Source]. The new
// daemon's side builds a whole daemon, so it is in package daemon.
//
// The messages go through the socket in the data directory:
//
//	new daemon                           old daemon
//	Request                          ──►
//	                                 ◄── Response, then the state in parts
//	Report (state is loaded)         ──►
//	                                     suspends all mounts and the host
//	                                 ◄── Handover, with the mounts' FUSE devices
//	Report (ready to serve)          ──►
//	                                 ◄── Decision: the new daemon serves from here on
//
// Until it receives the Decision, the new daemon handles no requests, proposes nothing and changes
// nothing. Sending the Decision is the commit point, after which the old daemon serves nothing
// more. If the connection closes before that, the old daemon resumes and the new one exits. Exactly
// one of the two therefore serves the mounts.
//
// The two daemons may be different versions. encoding/gob matches fields by name, so no field of a
// message may be renamed or change its meaning.
package takeover
