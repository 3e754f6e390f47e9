package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd/memory"
)

// This file charges users for the daemon memory that their open files use (see package memory). The
// handle table charges a file's opener a fixed amount from OPEN to RELEASE. Anything that grows
// later has its own memory.Charge against the same user.

// fileBytes is the memory charged for an open file that holds no data. For a handle, it covers the
// handleWork struct and the handle's entries in the handle table and the table of open nodes.
const fileBytes = 512

// checkWriteMayWait must be called before a buffered write blocks, because a blocked write ties up
// a large request buffer. It returns ENOMEM if the user is too far over their memory limit.
//
// The request loop makes this check for other large requests. It skips buffered writes, because the
// file system must know if one has failed (see conn.Options.ServesAllWrites).
func (m *core) checkWriteMayWait(uid uint32) syscall.Errno {
	const maxRequestBytes = 1 << 20
	return errno(m.host.Memory().CheckCredit(uid, maxRequestBytes, memory.MaxCredit), treeCall)
}

// addFile registers an open file and puts its handle ID in the reply to an OPEN or OPENDIR. If the
// user's memory limit would be exceeded, addFile closes the file and returns an error instead.
func (m *core) addFile(in *fuse.OpenIn, file openFile, out *fuse.OpenOut) fuse.Status {
	if err := m.host.Memory().Check(in.Uid, file.fixedBytes()); err != nil {
		file.release(0)
		return status(err, treeCall)
	}
	out.Fh = m.handles.add(file, in.Uid)
	return fuse.OK
}

// addUnflushedFile is like addFile, for a file that has no POSIX locks and no buffered writes, and
// so needs no FLUSH. Without one, a process that only follows events can exit while the daemon is
// frozen.
func (m *core) addUnflushedFile(in *fuse.OpenIn, file openFile, out *fuse.OpenOut) fuse.Status {
	out.OpenFlags = fuse.FOPEN_DIRECT_IO | fuse.FOPEN_NOFLUSH
	return m.addFile(in, file, out)
}
