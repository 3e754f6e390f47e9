package fs

import (
	"cmp"
	"context"
	"io"
	"log/slog"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/lockdtest"
)

// rig is a test host with an in-memory log and one file system per mount view. There is no kernel:
// tests call the handlers directly, as the request loop would.
type rig struct {
	tb         testing.TB
	clockAhead atomic.Int64 // nanoseconds added to the host's clock
	stoppedAt  atomic.Int64 // if not 0, the host's clock stays at this reading
	log        *lockdtest.Log
	host       *lockd.Host
	link       *lockdtest.Link
	hostMounts *HostMounts
	lock,
	posix,
	dlmfs *FS
}

// newRig starts a host, which is closed when the test ends.
func newRig(tb testing.TB) *rig {
	tb.Helper()
	logger := slog.New(slog.NewTextHandler(io.Discard, nil))
	log := lockdtest.New()
	tb.Cleanup(log.Close)
	r := &rig{tb: tb, log: log, link: log.NewLink()}
	start := time.Now()
	r.host = lockd.New(lockd.Config{
		Name: "test", Log: r.link, Logger: logger, OpTimeout: time.Second,
		Now: func() int64 {
			return cmp.Or(r.stoppedAt.Load(), int64(time.Hour)+int64(time.Since(start))+r.clockAhead.Load())
		},
	})
	r.link.Attach(r.host)
	r.hostMounts = NewHostMounts(r.host)
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if err := r.host.Start(ctx); err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		r.link.SetPartitioned(false)
		r.link.SetDeliveryPaused(false)
		r.host.Close()
	})
	view := func(v MountView) *FS {
		f := New(Options{Host: r.host, MountView: v, HostMounts: r.hostMounts, Logger: logger})
		tb.Cleanup(f.OnUnmount)
		return f
	}
	r.lock, r.posix, r.dlmfs = view(ViewLock), view(ViewPosix), view(ViewDlmfs)
	return r
}

// header returns the header of a request that this process makes as user uid.
func header(node uint64, uid uint32) fuse.InHeader {
	return fuse.InHeader{NodeId: node, Caller: fuse.Caller{Owner: fuse.Owner{Uid: uid, Gid: uid}, Pid: uint32(syscall.Getpid())}}
}

// wantStatus fails the test if a request's status is not the expected one.
func (r *rig) wantStatus(what string, got, want fuse.Status) {
	r.tb.Helper()
	if got != want {
		r.tb.Fatalf("%s: %v, want %v", what, got, want)
	}
}

// makeFile creates a file in the root directory and returns its node ID.
func (r *rig) makeFile(f *FS, name string) uint64 {
	r.tb.Helper()
	var out fuse.EntryOut
	in := fuse.MknodIn{InHeader: header(rootIno, 0), Mode: syscall.S_IFREG | 0o644}
	r.wantStatus("mknod "+name, f.Mknod(nil, &in, name, &out), fuse.OK)
	return out.NodeId
}

// lookup returns the node ID of a name, or 0 if it does not exist.
func (r *rig) lookup(f *FS, parent uint64, name string) uint64 {
	r.tb.Helper()
	var out fuse.EntryOut
	h := header(parent, 0)
	r.wantStatus("lookup "+name, f.Lookup(nil, &h, name, &out), fuse.OK)
	return out.NodeId
}

// open opens a node as the given user, checks that the status is the expected one, and returns the
// handle ID.
func (r *rig) open(f *FS, node uint64, flags uint32, uid uint32, want fuse.Status) uint64 {
	r.tb.Helper()
	in, out := fuse.OpenIn{InHeader: header(node, uid), Flags: flags}, fuse.OpenOut{}
	r.wantStatus("open", f.Open(nil, &in, &out), want)
	return out.Fh
}

func (r *rig) write(f *FS, fh uint64, off uint64, data string, owner uint64, want fuse.Status) {
	r.tb.Helper()
	in := fuse.WriteIn{InHeader: header(0, 0), Fh: fh, Offset: off, Size: uint32(len(data)), WriteFlags: fuse.WRITE_LOCKOWNER, LockOwner: owner}
	_, st := f.Write(nil, &in, []byte(data))
	r.wantStatus("write", st, want)
}

func (r *rig) read(f *FS, fh uint64, want string) {
	r.tb.Helper()
	buf := make([]byte, 1<<20)
	in := fuse.ReadIn{InHeader: header(0, 0), Fh: fh, Size: uint32(len(buf)), ReadFlags: fuse.READ_LOCKOWNER}
	res, st := f.Read(nil, &in, buf)
	r.wantStatus("read", st, fuse.OK)
	if got, _ := res.Bytes(nil); string(got) != want {
		r.tb.Fatalf("read %q, want %q", got, want)
	}
}

func (r *rig) flush(f *FS, fh, owner uint64, want fuse.Status) {
	r.tb.Helper()
	in := fuse.FlushIn{InHeader: header(0, 0), Fh: fh, LockOwner: owner}
	r.wantStatus("flush", f.Flush(nil, &in), want)
}

func (r *rig) release(f *FS, fh uint64) {
	in := fuse.ReleaseIn{InHeader: header(0, 0), Fh: fh}
	f.Release(nil, &in)
}

func (r *rig) flock(f *FS, fh uint64, typ uint32, want fuse.Status) {
	r.tb.Helper()
	in := fuse.LkIn{InHeader: header(0, 0), Fh: fh, Lk: fuse.FileLock{Typ: typ}, LkFlags: fuse.LK_FLOCK}
	r.wantStatus("flock", f.SetLk(nil, &in), want)
}

// wantValue fails the test if the committed value is not the expected one.
func (r *rig) wantValue(node uint64, want string) {
	r.tb.Helper()
	if n := r.host.View().Node(nodeid.Resource(node)); n == nil || string(n.Value) != want {
		r.tb.Fatalf("committed value %+v, want %q", n, want)
	}
}
