// Package actor lets a test make system calls in child processes, one call at a time, and check
// each result. The test controls which process does what and in which order, and a call that blocks
// does not block the test.
//
//	test ── "lock f w 0 10" ──► actor process ── fcntl(2) ──► mount
//	     ◄──── "EAGAIN" ───────
//
// A call is a line of text whose first word is the call's name; program.go lists all calls and
// their arguments. Descriptors are referred to by the name that was passed to open. The result is
// "ok", the value that the call returned, or the name of an errno.
//
// A play is a script of such calls for several actors, one per line:
//
//	a open f rdwr,creat x      => ok
//	b open g rdwr x            => ok
//	a lock f w 0 10            => ok
//	b& lockw g w 0 10          => waits
//	a close f                  => ok
//	b=                         => ok
//
// The first word names the actor, which is started on first use. The suffix & starts a call that is
// expected to block, = collects its result later, and ! kills the actor. In results, an actor's
// process ID is replaced by its name. Plays that test standard file system behavior also run on a
// native file system, to confirm that their expectations match what the kernel does.
package actor
