// Package fstab is mount.lockfs, the program that mount(8) runs for file systems of type lockfs. It
// starts a daemon in the background, waits until its mounts answer, and returns. It is the lockfs
// binary under another name.
//
//	/etc/fstab ─► mount(8) ─► mount.lockfs SOURCE DIR -o OPTIONS
//	                            │ starts  lockfs mount FLAGS DIR   in its own session; it logs to
//	                            │                                  a file or the journal
//	                            ◄─ "ready", or an error            through a pipe that is the
//	                                                               daemon's standard output
//
// umount(8) needs no such program: the daemon ends after its last mount is unmounted.
package fstab
