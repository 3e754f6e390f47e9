// Package fusemount mounts a FUSE file system: it opens /dev/fuse, mounts it at a directory and
// unmounts it again. Package fs/internal/conn reads the requests from the device.
//
// [New] returns a [Mount]. Root mounts by mount(2), an ordinary user by fusermount3, which is
// setuid root.
//
// A mount can go over to another process: [Mount.Export] describes it, and [TakeOver] returns it
// there. The mount itself does not change.
//
// # Dead and killed daemons
//
// If an earlier daemon was killed, its mount is still there and answers ENOTCONN. New unmounts it
// first.
//
// A killed daemon and its clients can hang for good: see abortGuard, a small process that then
// aborts the connection.
package fusemount
