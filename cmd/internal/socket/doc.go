// Package socket is the Unix socket of a daemon in its data directory. Through it the next run of
// the daemon takes the mounts over, and commands reach a daemon that has no mount. A [Conn] carries
// Go values, encoded by encoding/gob, and open files.
//
//	daemon: Listen ── Accept ──► Conn ◄── Dial: another process of the same user, or of root
//
// Both ends may run different versions of the program. gob ignores fields that the receiver does
// not know and leaves those alone that the sender did not know. So fields may be added to a
// message, but never change their meaning.
package socket
