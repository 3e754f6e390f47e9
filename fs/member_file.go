package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/fs/internal/member"
	"github.com/lockfs/lockfs/lockd"
)

// A memberFile is an open DIR/.lock@nl,member=ID/NAME. It implements virtualfile.File.
type memberFile struct{ *member.File }

func (f *FS) openMember(in *fuse.OpenIn, a aliasNode, out *fuse.OpenOut) fuse.Status {
	switch access := in.Flags & syscall.O_ACCMODE; {
	case access != syscall.O_WRONLY && access != syscall.O_RDWR:
		return fuse.EINVAL
	case f.options.Restrictions.ReadOnly:
		return fuse.EROFS
	case f.isLockName(a.target.name):
		return fuse.EINVAL
	case f.host.CheckLease() != nil:
		return fuse.EIO
	}
	file := f.members.Open(member.Target{Dir: a.target.dir, Name: a.target.name, ID: a.MemberID, UID: in.Uid})
	// A stream has no offset, which would otherwise grow past RLIMIT_FSIZE.
	out.OpenFlags = fuse.FOPEN_DIRECT_IO | fuse.FOPEN_STREAM | fuse.FOPEN_NOFLUSH
	return f.addFile(in, &memberFile{file}, out)
}

func (m *memberFile) Read(*lockd.Call, uint64, []byte) (int, syscall.Errno) { return 0, 0 }

func (m *memberFile) Poll(uint64, uint32) uint32 { return conn.PollReadable | conn.PollWritable }
