package fs

import (
	"errors"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// leaseRig is a rig with several open and locked files, for tests that expire its lease.
type leaseRig struct {
	*rig
	node, free uint64 // a locked file, and one whose lock is only cached
	// Handles that were opened through the `lock` mount view. The first holds EX on a file. The
	// second is for a different file, and holds no lock.
	locked, plain uint64
	// Handles that were opened through the `posix` mount view, each for a file of its own. The
	// first holds a flock(2) lock, and the second a byte-range lock.
	flocked, ranged uint64
}

const rangeOwnerID = 77

// setRange sends fcntl(2) F_SETLK through the posix view, and checks the status.
func (r *rig) setRange(fh uint64, typ uint32, start, end, owner uint64, want fuse.Status) {
	r.tb.Helper()
	in := fuse.LkIn{InHeader: header(0, 0), Fh: fh, Owner: owner, Lk: fuse.FileLock{Typ: typ, Start: start, End: end, Pid: 1}}
	r.wantStatus("fcntl", r.posix.SetLk(nil, &in), want)
}

func newLeaseRig(t *testing.T) *leaseRig {
	r := newRig(t)
	l := &leaseRig{rig: r, node: r.makeFile(r.lock, "a"), free: r.makeFile(r.lock, "b")}
	l.locked = r.open(r.lock, l.node, syscall.O_RDWR, 0, fuse.OK)
	r.write(r.lock, l.locked, 0, "uncommitted", writer, fuse.OK)
	l.plain = r.open(r.lock, l.free, syscall.O_RDONLY, 0, fuse.OK)
	l.flocked = r.open(r.posix, r.makeFile(r.lock, "c"), syscall.O_RDWR, 0, fuse.OK)
	r.flock(r.posix, l.flocked, syscall.F_WRLCK, fuse.OK)
	l.ranged = r.open(r.posix, r.makeFile(r.lock, "d"), syscall.O_RDWR, 0, fuse.OK)
	r.setRange(l.ranged, syscall.F_WRLCK, 0, 9, rangeOwnerID, fuse.OK)
	return l
}

// replaceSession terminates the host's session, and waits until the host has a new session with a
// valid lease.
func (l *leaseRig) replaceSession() {
	old := l.host.Session()
	l.log.EndSession(old)
	for l.host.Session() == old || l.host.CheckLease() != nil {
		time.Sleep(time.Millisecond)
	}
}

// ioctl sends an ioctl through the lock view. The prepare callback encodes the payload.
func (l *leaseRig) ioctl(fh uint64, cmd uint32, prepare func(payload []byte)) fuse.Status {
	payload, reply := make([]byte, ioc.Size(cmd)), make([]byte, ioc.Size(cmd))
	prepare(payload)
	return l.lock.Ioctl(nil, &fuse.IoctlIn{InHeader: header(l.node, 0), Fh: fh, Cmd: cmd}, payload, new(fuse.IoctlOut), reply)
}

func readOf(f *FS, fh uint64) fuse.Status {
	_, st := f.Read(nil, &fuse.ReadIn{InHeader: header(0, 0), Fh: fh, Size: 10}, make([]byte, 10))
	return st
}

func writeOf(f *FS, fh uint64) fuse.Status {
	_, st := f.Write(nil, &fuse.WriteIn{InHeader: header(0, 0), Fh: fh, Size: 1}, []byte("x"))
	return st
}

func pollOf(f *FS, fh uint64) fuse.Status { return fuse.Status(f.Poll(fh, 1, 0, 0)) }

// afterLease lists every request that depends on the lease, with its result once the lease has
// expired.
var afterLease = []struct {
	name string
	do   func(l *leaseRig) fuse.Status
	want fuse.Status
}{
	{"read under a lock", func(l *leaseRig) fuse.Status { return readOf(l.lock, l.locked) }, fuse.EIO},
	{"read without a lock", func(l *leaseRig) fuse.Status { return readOf(l.lock, l.plain) }, fuse.EIO},
	{"read under flock", func(l *leaseRig) fuse.Status { return readOf(l.posix, l.flocked) }, fuse.EIO},
	{"read under a range", func(l *leaseRig) fuse.Status { return readOf(l.posix, l.ranged) }, fuse.EIO},
	{"write under a lock", func(l *leaseRig) fuse.Status { return writeOf(l.lock, l.locked) }, fuse.EIO},
	{"write under flock", func(l *leaseRig) fuse.Status { return writeOf(l.posix, l.flocked) }, fuse.EIO},
	{"write under a range", func(l *leaseRig) fuse.Status { return writeOf(l.posix, l.ranged) }, fuse.EIO},
	{"fsync", func(l *leaseRig) fuse.Status { return l.lock.Fsync(nil, &fuse.FsyncIn{Fh: l.locked}) }, fuse.EIO},
	{"fsync of nothing", func(l *leaseRig) fuse.Status { return l.posix.Fsync(nil, &fuse.FsyncIn{Fh: l.flocked}) }, fuse.EIO},
	{"fsync of a plain file", func(l *leaseRig) fuse.Status { return l.lock.Fsync(nil, &fuse.FsyncIn{Fh: l.plain}) }, fuse.OK},
	{"flush", func(l *leaseRig) fuse.Status {
		return l.lock.Flush(nil, &fuse.FlushIn{InHeader: header(0, 0), Fh: l.locked, LockOwner: writer})
	}, fuse.EIO},
	{"ftruncate", func(l *leaseRig) fuse.Status {
		in := fuse.SetAttrIn{}
		in.NodeId, in.Fh, in.Valid = l.node, l.locked, fuse.FATTR_SIZE|fuse.FATTR_FH
		return l.lock.SetAttr(nil, &in, new(fuse.AttrOut))
	}, fuse.EIO},
	{"ftruncate under flock", func(l *leaseRig) fuse.Status {
		in := fuse.SetAttrIn{}
		in.NodeId, in.Fh, in.Valid = l.lookup(l.posix, rootIno, "c"), l.flocked, fuse.FATTR_SIZE|fuse.FATTR_FH
		return l.posix.SetAttr(nil, &in, new(fuse.AttrOut))
	}, fuse.EIO},
	{"poll of a lock", func(l *leaseRig) fuse.Status { return pollOf(l.lock, l.locked) }, conn.PollLost},
	{"poll of a flock", func(l *leaseRig) fuse.Status { return pollOf(l.posix, l.flocked) }, conn.PollLost},
	{"poll of a range", func(l *leaseRig) fuse.Status { return pollOf(l.posix, l.ranged) }, conn.PollLost},
	{"poll of a plain file", func(l *leaseRig) fuse.Status { return pollOf(l.lock, l.plain) }, conn.PollReadable | conn.PollWritable},
	{"try", func(l *leaseRig) fuse.Status {
		in := fuse.OpenIn{InHeader: header(l.free, 0), Flags: syscall.O_RDWR | syscall.O_NONBLOCK}
		return l.lock.Open(nil, &in, new(fuse.OpenOut))
	}, fuse.EAGAIN},
	{"flock try", func(l *leaseRig) fuse.Status { return l.flockOf(l.lock, l.plain, syscall.F_RDLCK) }, fuse.EAGAIN},
	{"flock again", func(l *leaseRig) fuse.Status { return l.flockOf(l.posix, l.flocked, syscall.F_WRLCK) }, fuse.Status(syscall.ENOLCK)},
	{"flock converts", func(l *leaseRig) fuse.Status { return l.flockOf(l.lock, l.locked, syscall.F_RDLCK) }, fuse.Status(syscall.ENOLCK)},
	{"unlock of a flock", func(l *leaseRig) fuse.Status { return l.flockOf(l.posix, l.flocked, syscall.F_UNLCK) }, fuse.OK},
	{"range", func(l *leaseRig) fuse.Status {
		in := fuse.LkIn{InHeader: header(0, 0), Fh: l.ranged, Owner: rangeOwnerID, Lk: fuse.FileLock{Typ: syscall.F_WRLCK, Start: 20, End: 30}}
		return l.posix.SetLk(nil, &in)
	}, fuse.Status(syscall.ENOLCK)},
	{"test of a range", func(l *leaseRig) fuse.Status {
		in := fuse.LkIn{InHeader: header(0, 0), Fh: l.ranged, Owner: 1, Lk: fuse.FileLock{Typ: syscall.F_WRLCK}}
		return l.posix.GetLk(nil, &in, new(fuse.LkOut))
	}, fuse.Status(syscall.ENOLCK)},
	{"token", func(l *leaseRig) fuse.Status {
		return l.ioctl(l.locked, ioc.CmdToken, func(p []byte) { ioc.Token{}.Encode(p) })
	}, fuse.EIO},
	{"sequencer", func(l *leaseRig) fuse.Status {
		return l.ioctl(l.locked, ioc.CmdSequencer, func(p []byte) { ioc.Check{}.Encode(p) })
	}, fuse.EIO},
	{"check of a sequencer", func(l *leaseRig) fuse.Status {
		return l.ioctl(l.plain, ioc.CmdCheck, func(p []byte) { ioc.Check{Text: "lockfs1:EX:1:/a"}.Encode(p) })
	}, fuse.EIO},
	{"value", func(l *leaseRig) fuse.Status {
		return l.ioctl(l.locked, ioc.CmdValueGet, func(p []byte) { ioc.Value{}.Encode(p) })
	}, fuse.EIO},
	{"value without a lock", func(l *leaseRig) fuse.Status {
		return l.ioctl(l.plain, ioc.CmdValueGet, func(p []byte) { ioc.Value{}.Encode(p) })
	}, fuse.EIO},
	{"set of a value", func(l *leaseRig) fuse.Status {
		return l.ioctl(l.locked, ioc.CmdValueSet, func(p []byte) { ioc.Value{Size: 1, Data: []byte("x")}.Encode(p) })
	}, fuse.EIO},
	{"conversion", func(l *leaseRig) fuse.Status {
		return l.ioctl(l.locked, ioc.CmdConvert, func(p []byte) { ioc.Request{Mode: 1}.Encode(p) })
	}, fuse.EIO},
	{"xattr token", func(l *leaseRig) fuse.Status { return l.xattr("user.lockfs.token") }, fuse.EIO},
	{"xattr mode", func(l *leaseRig) fuse.Status { return l.xattr("user.lockfs.mode") }, fuse.EIO},
	{"name@token", func(l *leaseRig) fuse.Status {
		in := fuse.OpenIn{InHeader: header(l.lookup(l.lock, rootIno, "a@token"), 0)}
		return l.lock.Open(nil, &in, new(fuse.OpenOut))
	}, fuse.EIO},
}

func (r *rig) flockOf(f *FS, fh uint64, typ uint32) fuse.Status {
	in := fuse.LkIn{InHeader: header(0, 0), Fh: fh, Lk: fuse.FileLock{Typ: typ}, LkFlags: fuse.LK_FLOCK}
	return f.SetLk(nil, &in)
}

func (l *leaseRig) xattr(name string) fuse.Status {
	h := header(l.node, 0)
	_, st := l.lock.GetXAttr(nil, &h, name, make([]byte, 100))
	return st
}

// The test simulates a daemon that was stopped for longer than its lease. Each kind of FUSE request
// must notice the expiry if it is the first to arrive afterwards. Sending the same request again
// must give the same result.
func TestRequestsAfterLeaseEnd(t *testing.T) {
	for _, test := range afterLease {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			l := newLeaseRig(t)
			l.link.SetPartitioned(true)
			l.clockAhead.Store(int64(time.Hour))
			for range 2 {
				if st := test.do(l); st != test.want {
					t.Fatalf("result after the lease expired = %v, want %v", st, test.want)
				}
				if test.name == "flush" {
					return // the first flush discarded the write buffer
				}
			}
		})
	}
}

// The kernel must not be allowed to cache names and attributes beyond the end of the lease.
func TestKernelCacheTimeIsLimitedByLease(t *testing.T) {
	l := newLeaseRig(t)
	l.lock.options.StaleReads = true // so that absent names are cached too
	var entry fuse.EntryOut
	var attr fuse.AttrOut
	h := header(rootIno, 0)
	look := func(name string) (entryTime, attrTime time.Duration) {
		l.wantStatus("lookup", l.lock.Lookup(nil, &h, name, &entry), fuse.OK)
		l.wantStatus("getattr", l.lock.GetAttr(nil, &fuse.GetAttrIn{InHeader: header(rootIno, 0)}, &attr), fuse.OK)
		return entry.EntryTimeout(), attr.Timeout()
	}
	for _, name := range []string{"a", "absent"} {
		if e, a := look(name); e <= 0 || a <= 0 || max(e, a) > 10*time.Second {
			t.Errorf("%s is cached for %v, attributes for %v; want both between 0 and the lease of 10 s", name, e, a)
		}
	}
	l.link.SetPartitioned(true)
	l.clockAhead.Store(int64(9 * time.Second))
	for _, name := range []string{"a", "absent"} {
		if e, a := look(name); max(e, a) > time.Second {
			t.Errorf("near the end of the lease, %s is cached for %v, attributes for %v; want at most 1 s", name, e, a)
		}
	}
	l.clockAhead.Store(int64(time.Hour))
	if e, a := look("a"); e != 0 || a != 0 {
		t.Errorf("after the lease expired, a is cached for %v, attributes for %v; want 0", e, a)
	}
	l.wantStatus("lookup of an absent name", l.lock.Lookup(nil, &h, "absent", &entry), fuse.EIO)
}

// A program loses its byte-range locks with the session. In the next session, it cannot write until
// it has unlocked the whole file.
func TestRangesLost(t *testing.T) {
	l := newLeaseRig(t)
	node := l.lookup(l.posix, rootIno, "d")
	second := l.open(l.posix, node, syscall.O_RDWR, 0, fuse.OK) // opened by the same process
	heir := l.open(l.posix, node, syscall.O_RDWR, 0, fuse.OK)
	l.write(l.posix, l.ranged, 0, "under", rangeOwnerID, fuse.OK)
	l.replaceSession()
	l.write(l.posix, l.ranged, 0, "x", rangeOwnerID, fuse.EIO)
	l.write(l.posix, l.ranged, 0, "x", 5, fuse.EIO) // another owner, through the same descriptor
	l.write(l.posix, second, 0, "x", rangeOwnerID, fuse.EIO)
	l.setRange(l.ranged, syscall.F_WRLCK, 0, 9, rangeOwnerID, fuse.Status(syscall.ENOLCK))
	l.setRange(l.ranged, syscall.F_UNLCK, 0, 9, rangeOwnerID, fuse.OK)
	l.write(l.posix, l.ranged, 0, "x", rangeOwnerID, fuse.EIO) // it may have had other locks
	l.wantValue(node, "under")
	l.write(l.posix, heir, 0, "U", 5, fuse.OK) // another owner and descriptor
	l.setRange(l.ranged, syscall.F_UNLCK, 0, state.MaxOffset, rangeOwnerID, fuse.OK)
	l.setRange(l.ranged, syscall.F_WRLCK, 0, 9, rangeOwnerID, fuse.OK)
	l.write(l.posix, l.ranged, 1, "N", rangeOwnerID, fuse.OK)
	l.wantValue(node, "UNder")
}

// A write that was made under a flock(2) lock must fail if the lock is lost just before the commit.
// It must not be treated as an ordinary write without a lock, which would succeed.
func TestFlockLostBeforeCommit(t *testing.T) {
	l := newLeaseRig(t)
	l.write(l.posix, l.flocked, 0, "under", writer, fuse.OK)
	l.replaceSession()
	h, request := l.posix.handles.get(l.flocked).(*handle), header(0, 0)
	err := h.parts.writer.commitUnbuffered(l.posix.call(&request, nil), h, writer, &statepb.Commit{Change: &statepb.Commit_Whole{Whole: []byte("late")}})
	if !errors.Is(err, lockd.ErrLost) {
		t.Errorf("the commit returns %v, want %v", err, lockd.ErrLost)
	}
	l.wantValue(h.ino, "under")
}
