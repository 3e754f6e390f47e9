// Package job defines what `lockfs run --once-per` stores in a job's file, and derives the job's
// state from it. It does no I/O and reads no clock.
//
// The file's value is one line that records the last [Start]. Writing it is what starts the job in a
// period. Everything else is in a [Record], which is stored in an ordinary extended attribute. A
// script empties the value whenever it locks the file with 9>FILE, so the Record repeats the start;
// see [File.LastStart]. While it holds the lock, a run writes them in this order:
//
//	record (the start) ─► value ─► the command runs ─► record (the end) ─► [History], [Output]
//
// A run that is killed or loses its lock records no end, but it leaves the value marked invalid.
// That distinguishes an interrupted run from a command that released its lock early, and from one
// that is still running, regardless of who holds the lock.
//
// Anyone who can write the file can put anything in the attribute. If the record cannot be parsed,
// or describes a different start than the value does, the outcome is [Unknown].
package job
