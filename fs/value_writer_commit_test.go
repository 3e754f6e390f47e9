package fs

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/notice"
)

const (
	writer = 7 // writer and heir are lock owner IDs
	heir   = 8
)

func TestCommitAtTheWritersFlush(t *testing.T) {
	r := newRig(t)
	node := r.makeFile(r.lock, "a")
	fh := r.open(r.lock, node, syscall.O_RDWR, 0, fuse.OK)
	r.write(r.lock, fh, 0, "one", writer, fuse.OK)
	r.flush(r.lock, fh, heir, fuse.OK)
	r.wantValue(node, "")
	r.read(r.lock, fh, "one")
	plain := r.open(r.lock, node, syscall.O_RDONLY, 0, fuse.OK)
	r.read(r.lock, plain, "")
	r.flush(r.lock, fh, writer, fuse.OK)
	r.wantValue(node, "one")
	r.write(r.lock, fh, 3, "two", heir, fuse.OK)
	r.flush(r.lock, fh, writer, fuse.OK)
	r.wantValue(node, "one")
	r.release(r.lock, fh)
	r.read(r.lock, plain, "onetwo") // waits for the commit of the last close
}

func TestMultiPartReadSeesOneGeneration(t *testing.T) {
	r := newRig(t)
	node := r.makeFile(r.lock, "a")
	put := func(value string) {
		fh := r.open(r.lock, node, syscall.O_WRONLY|syscall.O_TRUNC, 0, fuse.OK)
		r.write(r.lock, fh, 0, value, writer, fuse.OK)
		r.flush(r.lock, fh, writer, fuse.OK)
		r.release(r.lock, fh)
	}
	old, next := strings.Repeat("o", 200_000), strings.Repeat("n", 200_000)
	put(old)
	fh := r.open(r.lock, node, syscall.O_RDONLY, 0, fuse.OK)
	var got []byte
	for off := 0; ; {
		buf := make([]byte, 65536)
		in := fuse.ReadIn{InHeader: header(0, 0), Fh: fh, Offset: uint64(off), Size: uint32(len(buf))}
		res, st := r.lock.Read(nil, &in, buf)
		r.wantStatus("read", st, fuse.OK)
		p, _ := res.Bytes(nil)
		if len(p) == 0 {
			break
		}
		got = append(got, p...)
		off += len(p)
		put(next)
	}
	if string(got) != old {
		t.Errorf("read %d bytes, %d of them from the old value; want exactly the old value", len(got), strings.Count(string(got), "o"))
	}
	r.read(r.lock, fh, next)
}

func TestFailedWriteBufferReportsErrorUntilFlush(t *testing.T) {
	r := newRig(t)
	node := r.makeFile(r.lock, "a")
	fh := r.open(r.lock, node, syscall.O_RDWR, 0, fuse.OK)
	efbig := fuse.Status(syscall.EFBIG)
	r.write(r.lock, fh, 0, "good", writer, fuse.OK)
	r.write(r.lock, fh, 256<<10, "x", writer, efbig)
	r.write(r.lock, fh, 0, "good", writer, efbig)
	fsync := fuse.FsyncIn{InHeader: header(0, 0), Fh: fh}
	r.wantStatus("fsync", r.lock.Fsync(nil, &fsync), efbig)
	r.flush(r.lock, fh, heir, fuse.OK)
	r.flush(r.lock, fh, writer, efbig)
	r.flush(r.lock, fh, writer, fuse.OK)
	r.wantValue(node, "")
	r.write(r.lock, fh, 0, "again", writer, fuse.EIO)
	r.wantValid(node, false)

	empty := fuse.SetAttrInCommon{InHeader: header(node, 0), Valid: fuse.FATTR_SIZE | fuse.FATTR_FH, Fh: fh}
	r.wantStatus("ftruncate", r.lock.SetAttr(nil, &fuse.SetAttrIn{SetAttrInCommon: empty}, new(fuse.AttrOut)), fuse.OK)
	r.write(r.lock, fh, 0, "again", writer, fuse.OK)
	r.flush(r.lock, fh, writer, fuse.OK)
	r.wantValue(node, "again")
}

// If the mount goes away while a file is open for writing, neither uncommitted writes nor O_TRUNC
// may change the value.
func TestUnmountDiscardsBufferedWrites(t *testing.T) {
	r := newRig(t)
	node := r.makeFile(r.lock, "a")
	fh := r.open(r.lock, node, syscall.O_WRONLY, 0, fuse.OK)
	r.write(r.lock, fh, 0, "old", writer, fuse.OK)
	r.flush(r.lock, fh, writer, fuse.OK)
	r.release(r.lock, fh)
	for _, data := range []string{"", "half"} {
		f := New(Options{Host: r.host, MountView: ViewLock, HostMounts: r.hostMounts})
		fh := r.open(f, node, syscall.O_WRONLY|syscall.O_TRUNC, 0, fuse.OK)
		if data != "" {
			r.write(f, fh, 0, data, writer, fuse.OK)
		}
		f.OnUnmount()
		r.wantValue(node, "old")
	}
}

// One goroutine writes continuously while the lock is converted to a mode that forbids writing. The
// conversion commits the write buffer, and every later write must be refused. Otherwise such a
// write could be committed while the next holder has the lock.
func TestWriteWhileConverted(t *testing.T) {
	r := newRig(t)
	node := r.makeFile(r.lock, "a")
	fh := r.open(r.lock, node, syscall.O_RDWR, 0, fuse.OK)
	for range 100 {
		r.write(r.lock, fh, 0, "first", writer, fuse.OK)
		refused := make(chan fuse.Status)
		go func() {
			in := fuse.WriteIn{InHeader: header(0, 0), Fh: fh, Size: 4, WriteFlags: fuse.WRITE_LOCKOWNER, LockOwner: writer}
			st := fuse.OK
			for st == fuse.OK {
				_, st = r.lock.Write(nil, &in, []byte("more"))
			}
			refused <- st
		}()
		r.flock(r.lock, fh, syscall.F_UNLCK, fuse.OK)
		next := r.open(r.lock, node, syscall.O_RDWR, 0, fuse.OK)
		before := r.host.View().Node(node).Generation
		r.wantStatus("the last write", <-refused, fuse.EACCES)
		r.flush(r.lock, fh, writer, fuse.OK)
		if after := r.host.View().Node(node).Generation; after != before {
			t.Fatalf("generation %d became %d under the lock of another descriptor", before, after)
		}
		r.release(r.lock, next)
		r.flock(r.lock, fh, syscall.F_WRLCK, fuse.OK)
	}
}

func TestStaleCommit(t *testing.T) {
	r := newRig(t)
	node := r.makeFile(r.lock, "a")
	fh := r.open(r.lock, node, syscall.O_RDWR, 0, fuse.OK)
	r.write(r.lock, fh, 0, "mine", writer, fuse.OK)
	posix := r.open(r.posix, node, syscall.O_RDWR, 0, fuse.OK)
	r.write(r.posix, posix, 0, "moved", writer, fuse.OK)
	r.flush(r.lock, fh, writer, fuse.Status(syscall.ESTALE))
	r.wantValue(node, "moved")
}

func TestConversionCommits(t *testing.T) {
	r := newRig(t)
	node := r.makeFile(r.lock, "a")
	fh := r.open(r.lock, node, syscall.O_RDWR, 0, fuse.OK)
	r.write(r.lock, fh, 0, "one", writer, fuse.OK)
	r.flock(r.lock, fh, syscall.F_RDLCK, fuse.OK) // EX to PR
	r.wantValue(node, "one")
	r.write(r.lock, fh, 0, "two", writer, fuse.EACCES)
	r.flock(r.lock, fh, syscall.F_UNLCK, fuse.OK) // to NL
	in := fuse.ReadIn{InHeader: header(0, 0), Fh: fh, Size: 10}
	_, st := r.lock.Read(nil, &in, make([]byte, 10))
	r.wantStatus("read under NL", st, fuse.EACCES)
	r.flock(r.lock, fh, syscall.F_WRLCK, fuse.OK)
	r.write(r.lock, fh, 0, "two", writer, fuse.OK)
	r.flush(r.lock, fh, writer, fuse.OK)
	r.wantValue(node, "two")
}

func TestTruncationRules(t *testing.T) {
	r := newRig(t)
	node := r.makeFile(r.lock, "a")
	fh := r.open(r.lock, node, syscall.O_RDWR, 0, fuse.OK)
	r.write(r.lock, fh, 0, "value", writer, fuse.OK)
	r.flush(r.lock, fh, writer, fuse.OK)
	r.release(r.lock, fh)

	fh = r.open(r.lock, node, syscall.O_RDWR|syscall.O_TRUNC, 0, fuse.OK)
	r.flush(r.lock, fh, writer, fuse.OK) // it may be the close of a duplicate
	r.wantValue(node, "value")
	size := fuse.SetAttrIn{SetAttrInCommon: fuse.SetAttrInCommon{InHeader: header(node, 0), Valid: fuse.FATTR_SIZE}}
	r.wantStatus("truncate by path", r.lock.SetAttr(nil, &size, new(fuse.AttrOut)), fuse.EACCES)
	r.release(r.lock, fh)
	r.read(r.lock, r.open(r.lock, node, syscall.O_RDONLY, 0, fuse.OK), "")
	r.wantValue(node, "")

	r.open(r.lock, node, syscall.O_RDONLY|syscall.O_TRUNC, 0, fuse.EACCES)
	r.open(r.lock, r.lookup(r.lock, rootIno, "a@cw"), syscall.O_RDWR|syscall.O_TRUNC, 0, fuse.EACCES)

	fh = r.open(r.lock, node, syscall.O_RDWR, 0, fuse.OK)
	size.Valid, size.Fh, size.Size, size.LockOwner = fuse.FATTR_SIZE|fuse.FATTR_FH|fuse.FATTR_LOCKOWNER, fh, 3, writer
	r.wantStatus("ftruncate", r.lock.SetAttr(nil, &size, new(fuse.AttrOut)), fuse.OK)
	r.flush(r.lock, fh, writer, fuse.OK)
	r.wantValue(node, "\x00\x00\x00")
}

func TestDlmfsWrites(t *testing.T) {
	r := newRig(t)
	var dir fuse.EntryOut
	r.wantStatus("mkdir", r.dlmfs.Mkdir(nil, &fuse.MkdirIn{InHeader: header(rootIno, 0), Mode: 0o755}, "dom", &dir), fuse.OK)
	var file fuse.EntryOut
	r.wantStatus("mknod", r.dlmfs.Mknod(nil, &fuse.MknodIn{InHeader: header(dir.NodeId, 0), Mode: syscall.S_IFREG | 0o644}, "a", &file), fuse.OK)
	if file.Size != 64 {
		t.Errorf("size of a new dlmfs file = %d, want 64", file.Size)
	}
	fh := r.open(r.dlmfs, file.NodeId, syscall.O_RDWR, 0, fuse.OK)
	in := fuse.WriteIn{InHeader: header(0, 0), Fh: fh, Offset: 60, WriteFlags: fuse.WRITE_LOCKOWNER, LockOwner: writer}
	if n, st := r.dlmfs.Write(nil, &in, []byte("12345678")); n != 4 || st != fuse.OK {
		t.Errorf("write across the size limit = %d, %v; want 4, OK", n, st)
	}
	in.Offset = 64
	if _, st := r.dlmfs.Write(nil, &in, []byte("x")); st != fuse.Status(syscall.ENOSPC) {
		t.Errorf("write at the size limit = %v, want ENOSPC", st)
	}
	r.flush(r.dlmfs, fh, writer, fuse.OK)
	r.wantValue(file.NodeId, strings.Repeat("\x00", 60)+"1234")
	r.open(r.dlmfs, file.NodeId, syscall.O_RDONLY|syscall.O_NONBLOCK, 0, fuse.Status(syscall.ETXTBSY))
}

// lossSignal is a notice.Listener whose channel is closed when the lock is lost.
type lossSignal chan struct{}

func (c lossSignal) Notice(n notice.Notice) {
	if n.Kind == notice.Lost {
		close(c)
	}
}

func TestLostLock(t *testing.T) {
	r := newRig(t)
	node := r.makeFile(r.lock, "a")
	fh := r.open(r.lock, node, syscall.O_RDWR, 0, fuse.OK)
	r.write(r.lock, fh, 0, "one", writer, fuse.OK)
	h := r.lock.handles.get(fh).(*handle)
	lost := make(lossSignal)
	r.host.Release(&h.lock)
	h.lock.Listener = lost
	err := r.host.Lock(nil, &h.lock, lockd.Request{Ino: h.ino, Mode: 6, TTL: time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	<-lost
	r.write(r.lock, fh, 3, "two", writer, fuse.EIO)
	r.flush(r.lock, fh, writer, fuse.EIO)
	r.flock(r.lock, fh, syscall.F_RDLCK, fuse.Status(syscall.ENOLCK))
	if got := r.lock.Poll(fh, 0, 0, 0); got != conn.PollLost {
		t.Errorf("poll events = %#x, want PollLost", got)
	}
	r.wantValue(node, "")
}
