// Package fstab implements mount.lockfs, the helper that mount(8) runs for file systems of type
// lockfs. It starts a daemon in the background and returns once the daemon's mounts respond. The
// helper is the lockfs binary under another name.
//
//	/etc/fstab ─► mount(8) ─► mount.lockfs SOURCE DIR -o OPTIONS
//	                            │ starts  lockfs mount FLAGS DIR   in its own session; it logs to
//	                            │                                  a file or the journal
//	                            ◄─ "ready", or an error            through a pipe that is the
//	                                                               daemon's standard output
//
// umount(8) needs no helper, because the daemon exits once its last mount is unmounted.
package fstab
