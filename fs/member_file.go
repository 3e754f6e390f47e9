package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/member"
)

// A memberFile is an open DIR/.lock@nl,member=ID/NAME.
type memberFile struct {
	writeOnlyFile
	mount        *core
	registration *member.File
}

func (gf *generatedFiles) newMemberFile(registration *member.File) *memberFile {
	return &memberFile{writeOnlyFile: writeOnlyFile{gf.freshness}, mount: gf.core, registration: registration}
}

// write relies on the kernel to send one WRITE at a time.
func (m *memberFile) write(_ <-chan struct{}, in *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	if err := m.registration.Write(m.mount.channelCall(&in.InHeader), data); err != nil {
		return 0, status(err, treeCall)
	}
	return uint32(len(data)), fuse.OK
}

func (m *memberFile) fixedBytes() int { return fileBytes + m.registration.FixedBytes() }

func (m *memberFile) release(uint64) { m.registration.Release() }

func (m *memberFile) export(map[uint32]int) FileHandover {
	return FileHandover{Member: m.registration.Export()}
}

func (m *memberFile) resume() { m.registration.Resume() }

func (gf *generatedFiles) openMember(in *fuse.OpenIn, a aliasNode, out *fuse.OpenOut) fuse.Status {
	switch access := in.Flags & syscall.O_ACCMODE; {
	case access != syscall.O_WRONLY && access != syscall.O_RDWR:
		return fuse.EINVAL
	case gf.options.Restrictions.ReadOnly:
		return fuse.EROFS
	case gf.isLockName(a.target.name):
		return fuse.EINVAL
	case gf.host.CheckLease() != nil:
		return fuse.EIO
	}
	file := gf.members.Open(member.Target{Dir: a.target.dir, Name: a.target.name, ID: a.MemberID, UID: in.Uid})
	// A stream has no offset, which would otherwise grow past RLIMIT_FSIZE.
	out.OpenFlags = fuse.FOPEN_DIRECT_IO | fuse.FOPEN_STREAM | fuse.FOPEN_NOFLUSH
	return gf.addFile(in, gf.newMemberFile(file), out)
}
