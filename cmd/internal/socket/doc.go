// Package socket implements the Unix socket in a daemon's data directory. A new daemon uses it to
// take over in a reload, and commands use it to reach a daemon that has no mount. A [Conn] carries
// gob-encoded Go values and file descriptors.
//
//	daemon: Listen ── Accept ──► Conn ◄── Dial: another process of the same user, or of root
//
// The two ends may run different versions of lockfs. gob ignores fields that the receiver does not
// know, and leaves untouched those that the sender did not know. Fields may therefore be added to a
// message, but must never change their meaning.
package socket
