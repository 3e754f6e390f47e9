// Package inotify raises inotify events on one mount for changes that were made elsewhere: on
// another host, through another mount of this daemon, or by the log itself. The kernel raises
// inotify events only for system calls. So a [Raiser] makes system calls through its own mount. The
// file system answers their requests without changing anything:
//
//	changes of the log ──► Raiser: a Backlog of steps that watchers have not been shown yet
//	                          │ a goroutine, after the invalidations of these changes
//	                          ▼
//	thread.Thread: mknod mkdir unlink rmdir rename open utimensat ──► kernel: IN_CREATE, …
//	                                                                     │ LOOKUP MKNOD UNLINK …
//	    Raiser.NoteLookup, Raiser.Permits… ◄── package fs ◄──────────────┘ of that thread
//
// # Programs that use the same names
//
// Other programs may use a name while the Raiser's call is under way, and the kernel believes every
// answer that it gets. So a name that such a call creates, removes or moves leads to a staged node,
// which no other process ever gets. Other programs that use the name wait for the lock of the
// directory, as for any call. Then the kernel looks the name up again for them and gets the real
// answer. The most that a call does to a living node is that the kernel looks its name up once
// more. During that time getcwd(2) may fail in a directory that was just created or moved.
//
// The one exception is a directory that the kernel has cached. The call moves that directory
// itself, so that the kernel raises IN_MOVE_SELF. The kernel may not cache its former name, so no
// other process finds it there.
//
// mknod(2) needs a name that does not exist, unlink(2) one that exists. So the call of a [Step]
// sees its names as they were before the change. On the way to a directory the Raiser sees the
// actual tree.
//
// A removed node is removed once more, by its number. The kernel then knows that the node has no
// name and raises IN_DELETE_SELF for each watch on it. This includes watches that are set later, by
// a process that had found the name before.
//
// # Differences from a disk
//
//   - IN_DELETE_SELF comes when a file is removed, even if another host still has it open. Later
//     writes there cause no events.
//   - A watched directory that a move replaces gets no IN_ATTRIB before IN_DELETE_SELF.
//   - Each name of a file with several names gets the event of a change, because FUSE does not say
//     which one the writer has used.
//   - If this mount changes a name again before its event is raised, only the later change has an
//     event.
//   - After a snapshot the events show only the difference between the two states, under the
//     present names.
//
// # Cost
//
// The kernel does not tell whether any program watches. The Raiser does nothing for directories and
// nodes that the kernel has not cached; a watched node is always cached. After its work the Raiser
// rests for four times as long as the work took, and at least 5 ms. [Backlog] says what happens if
// changes come faster than that.
//
// # Blocking
//
// A thread that waits for an answer from its own process cannot be killed. If the process is
// killed, the thread would keep the device open for ever: see package thread. A call waits for the
// lock of its directory like any client. So it waits at most for the operations of other programs
// in that directory. No other goroutine waits for the Raiser.
package inotify
