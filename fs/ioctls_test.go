package fs

import (
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// ordinaryUser owns none of the files that a rig makes.
const ordinaryUser = 1000

// ioctlFile is an open file to which one user sends ioctls.
type ioctlFile struct {
	fs     *FS
	header fuse.InHeader
	fh     uint64
}

// openForIoctls opens a name in the root directory without locking it.
func (r *rig) openForIoctls(f *FS, name string, uid uint32) ioctlFile {
	r.tb.Helper()
	node := r.lookup(f, rootIno, name)
	return ioctlFile{fs: f, header: header(node, uid), fh: r.open(f, node, syscall.O_RDONLY, uid, fuse.OK)}
}

func (f ioctlFile) send(cmd uint32, argument interface{ Encode([]byte) }) fuse.Status {
	payload := make([]byte, ioc.Size(cmd))
	argument.Encode(payload)
	in := fuse.IoctlIn{InHeader: f.header, Fh: f.fh, Cmd: cmd}
	var out fuse.IoctlOut
	if st := f.fs.Ioctl(nil, &in, payload, &out, make([]byte, len(payload))); st != fuse.OK {
		return st
	}
	return fuse.Status(-out.Result)
}

func (f ioctlFile) lock(mode queue.Mode) fuse.Status {
	return f.send(ioc.CmdRequest, ioc.Request{Mode: uint32(mode)})
}

func (f ioctlFile) convert(mode queue.Mode) fuse.Status {
	return f.send(ioc.CmdConvert, ioc.Request{Mode: uint32(mode)})
}

// update sets the value of a file in the directory whose lock file is f.
func (f ioctlFile) update(name string) fuse.Status {
	data := ioc.Update{Perm: 0o644, Files: []ioc.FileUpdate{{Name: name, SetsValue: true, Value: []byte("new")}}}.Encode()
	return f.send(ioc.CmdUpdate, ioc.Value{Size: uint32(len(data)), Data: data})
}

func (r *rig) chmodRoot(perm uint32) {
	r.tb.Helper()
	in := fuse.SetAttrIn{SetAttrInCommon: fuse.SetAttrInCommon{InHeader: header(rootIno, 0), Valid: fuse.FATTR_MODE, Mode: perm}}
	r.wantStatus("chmod", r.lock.SetAttr(nil, &in, new(fuse.AttrOut)), fuse.OK)
}

// The host lock stays cached in EX, so the state would accept each of these updates.
func TestUpdateNeedsEXOnTheDirectory(t *testing.T) {
	r := newRig(t)
	dir := r.openForIoctls(r.lock, ".lock", 0)
	r.wantStatus("lock", dir.lock(queue.EX), fuse.OK)
	r.wantStatus("update under EX", dir.update("a"), fuse.OK)
	for _, mode := range []queue.Mode{queue.PW, queue.PR, queue.CW, queue.CR, queue.NL} {
		r.wantStatus("convert", dir.convert(mode), fuse.OK)
		r.wantStatus("update under "+mode.String(), dir.update("a"), fuse.EACCES)
	}
}

func TestUpdateNeedsSearchPermission(t *testing.T) {
	r := newRig(t)
	r.chmodRoot(0o777)
	dir := r.openForIoctls(r.lock, ".lock", ordinaryUser)
	r.wantStatus("lock", dir.lock(queue.EX), fuse.OK)
	r.wantStatus("update", dir.update("a"), fuse.OK)
	r.chmodRoot(0o700)
	r.wantStatus("update after chmod", dir.update("a"), fuse.EACCES)
}

func TestEXOnStickyDirectoryOfAnotherUserMustBeBrief(t *testing.T) {
	r := newRig(t)
	r.chmodRoot(0o1777)
	dir := r.openForIoctls(r.lock, ".lock", ordinaryUser)
	lockFor := func(ttl time.Duration) fuse.Status {
		return dir.send(ioc.CmdRequest, ioc.Request{Mode: uint32(queue.EX), TTL: ttl})
	}
	r.wantStatus("EX without a TTL", lockFor(0), fuse.EACCES)
	r.wantStatus("EX for longer than the limit", lockFor(ioc.UpdateTTL+time.Second), fuse.EACCES)
	r.wantStatus("EX up to the limit", lockFor(ioc.UpdateTTL), fuse.OK)
	r.wantStatus("conversion to PR, which could end the TTL", dir.convert(queue.PR), fuse.EACCES)
}

// The posix view allows writes without a lock, but not invalidation.
func TestInvalidationNeedsAWriteLock(t *testing.T) {
	r := newRig(t)
	r.makeFile(r.posix, "a")
	file := r.openForIoctls(r.posix, "a", 0)
	r.wantStatus("invalidate without a lock", file.send(ioc.CmdInvalid, ioc.Token{}), fuse.EACCES)
	r.flock(r.posix, file.fh, syscall.F_RDLCK, fuse.OK)
	r.wantStatus("invalidate under PR", file.send(ioc.CmdInvalid, ioc.Token{}), fuse.EACCES)
	r.flock(r.posix, file.fh, syscall.F_WRLCK, fuse.OK)
	r.wantStatus("invalidate under EX", file.send(ioc.CmdInvalid, ioc.Token{}), fuse.OK)
}

func TestReaderCannotConvertToAFencedMode(t *testing.T) {
	r := newRig(t)
	in := fuse.SetXAttrIn{InHeader: header(r.makeFile(r.lock, "a"), 0)}
	r.wantStatus("set the fence", r.lock.SetXAttr(nil, &in, state.XattrFence, []byte("kill")), fuse.OK)
	file := r.openForIoctls(r.lock, "a", ordinaryUser)
	r.wantStatus("lock in NL", file.lock(queue.NL), fuse.OK)
	r.wantStatus("convert to CR", file.convert(queue.CR), fuse.OK)
	r.wantStatus("convert to PR", file.convert(queue.PR), fuse.EACCES)
}
