// Package actor lets a test make system calls in processes of its own, one call at a time, and see
// the result of each. So a test controls which process does what in which order, and a call that
// waits does not block the test.
//
//	test ── "lock f w 0 10" ──► actor process ── fcntl(2) ──► mount
//	     ◄──── "EAGAIN" ───────
//
// The first word is the name of a call; program.go lists them all with their arguments. A
// descriptor has a name, which open gives it. The result is "ok", a value that the call returned,
// or the name of an errno.
//
// A play is a script of such calls for several actors, one a line:
//
//	a open f rdwr,creat x      => ok
//	b open g rdwr x            => ok
//	a lock f w 0 10            => ok
//	b& lockw g w 0 10          => waits
//	a close f                  => ok
//	b=                         => ok
//
// The first word is the actor, which starts when it is first named. With & the call must wait,
// and = gets its result later. ! kills the actor. The process ID of an actor appears as its name in
// results. A play about behaviour that every file system has also runs on a native one, so that the
// play is known to expect of lockfs what the kernel does.
package actor
