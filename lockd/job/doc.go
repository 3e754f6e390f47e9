// Package job defines what `lockfs run --once-per` stores in a job's file, and derives the job's
// state from it. It does no I/O and reads no clock.
//
// The file's value is one line that names the last [Start]. It alone decides whether the job was
// started in a period, and it is all that version 0.5 reads and writes. Everything else is in a
// [Record], which is stored in an ordinary extended attribute. A run writes them in this order,
// while it holds the lock:
//
//	record (the start) ─► value ─► the command runs ─► record (the end) ─► [History], [Output]
//
// A run that is killed or loses its lock records no end, but it leaves the value invalid. That is
// how an interrupted run differs from a command that has released its lock early, and from one that
// is still running, whoever holds the lock.
//
// Anybody who may write the file can put anything into the attribute. A record that cannot be
// parsed, or that describes another start than the value does, makes the outcome [Unknown].
package job
