// Package inotify emits inotify events on a mount for changes that were made elsewhere: on another
// host, through another of this daemon's mounts, or by the state machine itself. The kernel
// generates inotify events only for local system calls, so an [Emitter] makes matching calls on its
// own mount, and the file system treats the resulting requests as no-ops:
//
//	changes in the log ──► Emitter: a Backlog of steps whose events are still to be emitted
//	                          │ a goroutine, once these changes' invalidations are written
//	                          ▼
//	thread.Thread: mknod mkdir unlink rmdir rename open utimensat ──► kernel: IN_CREATE, …
//	                                                                     │ LOOKUP MKNOD UNLINK …
//	  Emitter.NoteLookup, Emitter.Permits… ◄── package fs ◄──────────────┘ from that thread
//
// # Concurrent use of the same names
//
// Other programs may use a name during one of the Emitter's calls, and the kernel believes every
// reply that it gets. A name that the call creates, removes or renames therefore resolves to a
// staged node: a placeholder that no other process ever sees. Other programs that use the name wait
// for the directory lock, as they would for any call. The kernel then repeats the lookup for them
// and gets the real result. At worst, a call causes one extra lookup of a real node's name. During
// that time, getcwd(2) may fail in a directory that has just been created or moved.
//
// The one exception is a renamed directory that the kernel has cached. The call renames the real
// directory, so that the kernel emits IN_MOVE_SELF. The kernel is not allowed to cache the old
// name, so no other process can find the directory there.
//
// mknod(2) needs a name that does not exist, and unlink(2) one that does. The call for a [Step]
// therefore sees the step's names as they were before the change. The directories leading to those
// names resolve as in the current tree.
//
// A deleted node is unlinked a second time, through its inode number. The kernel then knows that
// the node has no name, and emits IN_DELETE_SELF for every watch on it. That includes watches added
// later by a process that had already resolved the name.
//
// # Differences from a local file system
//
//   - IN_DELETE_SELF is emitted when a file is removed, even if another host still has it open.
//     Later writes on that host cause no events.
//   - A watched directory that is overwritten by a rename gets no IN_ATTRIB before IN_DELETE_SELF.
//   - When a file with several hard links changes, every link gets the event, because FUSE does not
//     say which one the writer used.
//   - If this mount changes a name again before its event has been emitted, only the later change
//     produces an event.
//   - After a snapshot is installed, the events reflect only the difference between the two states,
//     and use the current names.
//
// # Cost
//
// The kernel does not reveal whether anyone is watching. A watched node is always cached, however,
// so the Emitter skips nodes that the kernel has not cached. After each batch, it pauses for four
// times as long as the batch took, and at least 5 ms. [Backlog] describes what happens when changes
// arrive faster than that.
//
// # Blocking
//
// A thread that is waiting for a reply from its own process cannot be killed. If the process were
// killed, an ordinary thread would keep the device open forever; package thread prevents that. Like
// any client, the Emitter waits for directory locks, and thus for other programs' operations in the
// same directory, but for nothing else. No other goroutine waits for the Emitter.
package inotify
