// Package takeover has the messages by which the next run of a daemon takes the mounts and the
// locks over, and the side of the running daemon, which hands them over: [Giver]. The side of the
// next run builds a whole daemon, so it is in package daemon.
//
// The messages go through the socket in the data directory:
//
//	next run                             running daemon
//	Request                          ──►
//	                                 ◄── Answer, then the state in parts
//	Report (has the state)           ──►
//	                                     all mounts and the host are suspended
//	                                 ◄── Handover, with the devices of the mounts
//	Report (everything is prepared)  ──►
//	                                 ◄── Decision: from here on the next run serves
//
// Until it has the decision, the next run answers no request, proposes nothing and changes nothing.
// The decision is the last act of the running daemon. If the connection ends before the decision,
// the running daemon goes on and the next run ends. So exactly one of the two serves the mounts.
//
// The two runs may be of different versions. encoding/gob goes by the names of fields, so no field
// of a message may be renamed or change its meaning.
package takeover
