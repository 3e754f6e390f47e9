// Package fusemount mounts and unmounts a FUSE file system, and opens /dev/fuse for it. Package
// fs/internal/conn reads the requests from the device.
//
// [New] returns a [Mount]. Root mounts with mount(2), and other users with fusermount3, which is
// setuid root.
//
// A mount can be handed over to another process without being remounted: [Mount.Export] describes
// it, and [Import] reconstructs the Mount in the other process.
//
// # Dead and killed daemons
//
// A daemon that was killed leaves behind a dead mount, on which every operation fails with
// ENOTCONN. New unmounts it first.
//
// A killed daemon and its clients can also hang forever. To prevent that, a small helper process
// aborts the connection: see aborter.
//
// A mount that is still in use outlives its unmount, and so do its inotify(7) watches: see [Watches].
package fusemount
