// Package fencetable is the shared memory in which a daemon lists its open files and the locks that
// are held through them. The guard of the default fence reads it to find the processes to
// terminate.
//
//	daemon ── files, grants, the lease ──► fence table ◄── reads when it must act ── guard
//
// Recording a lock costs a few stores and no system call, so the daemon does it before it answers
// each grant. The fence table outlives a daemon that is killed, and is readable while one is stopped.
//
// A [File] is an open file description, whether or not it has a lock. The guard needs the unlocked
// ones too, in order to tell a holder's descriptors from those of a waiter or a reader. A [Grant] is
// a lock on a whole resource, or one owner's exclusive byte ranges.
//
// Only the daemon adds and removes those, and only the guard a [Victim]. Both sides change the flags
// of a Grant, atomically:
//
//	Held ──┬─ release ───────────────────────────────────► removed
//	       ├─ the daemon takes the lock away ─► Lost, Due ──┐
//	       └─ the lease runs out, or the daemon dies ───────┴─► Terminating ─► the guard is done
//
// A daemon and its guard are the same program. Only the next daemon after a restart may be another
// version. It reads its own layout and the previous one, and ignores any other.
package fencetable
