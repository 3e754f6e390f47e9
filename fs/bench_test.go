package fs

import (
	"strconv"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// These benchmarks call the request handlers directly, without the kernel or the request loop.

func BenchmarkOpenClose(b *testing.B) {
	r := newRig(b)
	node := r.makeFile(r.lock, "a")
	for _, bench := range []struct {
		name  string
		flags uint32
	}{{"ReadWrite", syscall.O_RDWR}, {"ReadOnly", syscall.O_RDONLY}} {
		b.Run(bench.name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				in, out := fuse.OpenIn{InHeader: header(node, 0), Flags: bench.flags}, fuse.OpenOut{}
				if st := r.lock.Open(nil, &in, &out); st != fuse.OK {
					b.Fatalf("open: %v", st)
				}
				flush := fuse.FlushIn{InHeader: header(node, 0), Fh: out.Fh, LockOwner: 1}
				r.lock.Flush(nil, &flush)
				release := fuse.ReleaseIn{InHeader: header(node, 0), Fh: out.Fh}
				r.lock.Release(nil, &release)
			}
		})
	}
}

// firstLocks returns a function that creates and locks a new file each time it is called, using the
// five FUSE requests that the kernel would send.
func firstLocks(r *rig) func() {
	files := 0
	return func() {
		files++
		name, dir := strconv.Itoa(files), header(rootIno, 0)
		r.lock.Lookup(nil, &dir, name, &fuse.EntryOut{})
		file := header(r.makeFile(r.lock, name), 0)
		var out fuse.OpenOut
		r.wantStatus("open", r.lock.Open(nil, &fuse.OpenIn{InHeader: file, Flags: syscall.O_RDWR}, &out), fuse.OK)
		r.wantStatus("flush", r.lock.Flush(nil, &fuse.FlushIn{InHeader: file, Fh: out.Fh, LockOwner: 1}), fuse.OK)
		r.lock.Release(nil, &fuse.ReleaseIn{InHeader: file, Fh: out.Fh})
	}
}

func BenchmarkFirstLock(b *testing.B) {
	once := firstLocks(newRig(b))
	b.ReportAllocs()
	for b.Loop() {
		once()
	}
}

func TestFirstLockAllocatesLittle(t *testing.T) {
	// The limit includes headroom for the host's background work. It also covers a read index for the
	// lookup, because the test's thread is not in the open(2) that would make that unnecessary.
	const limit = 88
	r := newRig(t)
	r.stoppedAt.Store(int64(r.host.Now())) // or a slow machine would release earlier locks in every round
	once := firstLocks(r)
	n := testing.AllocsPerRun(50, once)
	// Take the minimum, because some rounds include more background work than others.
	for range 40 {
		n = min(n, testing.AllocsPerRun(50, once))
	}
	t.Logf("%v allocations", n)
	if n > limit {
		t.Errorf("%v allocations, want at most %d", n, limit)
	}
}

func BenchmarkFlock(b *testing.B) {
	r := newRig(b)
	fh := r.open(r.lock, r.makeFile(r.lock, "a"), syscall.O_RDONLY, 0, fuse.OK)
	b.ReportAllocs()
	for b.Loop() {
		in := fuse.LkIn{InHeader: header(0, 0), Fh: fh, Lk: fuse.FileLock{Typ: syscall.F_WRLCK}, LkFlags: fuse.LK_FLOCK}
		if st := r.lock.SetLkw(nil, &in); st != fuse.OK {
			b.Fatalf("flock: %v", st)
		}
		in.Lk.Typ = syscall.F_UNLCK
		if st := r.lock.SetLkw(nil, &in); st != fuse.OK {
			b.Fatalf("unlock: %v", st)
		}
	}
}

func BenchmarkReadValue(b *testing.B) {
	r := newRig(b)
	fh := r.open(r.lock, r.makeFile(r.lock, "a"), syscall.O_RDWR, 0, fuse.OK)
	r.write(r.lock, fh, 0, "a value of some 64 bytes, which is what a value block often has.", 1, fuse.OK)
	r.flush(r.lock, fh, 1, fuse.OK)
	buf := make([]byte, 4096)
	b.ReportAllocs()
	for b.Loop() {
		in := fuse.ReadIn{InHeader: header(0, 0), Fh: fh, Size: uint32(len(buf))}
		if _, st := r.lock.Read(nil, &in, buf); st != fuse.OK {
			b.Fatalf("read: %v", st)
		}
	}
}

func BenchmarkLookup(b *testing.B) {
	r := newRig(b)
	r.makeFile(r.lock, "a")
	b.ReportAllocs()
	for b.Loop() {
		var out fuse.EntryOut
		h := header(rootIno, 0)
		if st := r.lock.Lookup(nil, &h, "a", &out); st != fuse.OK {
			b.Fatalf("lookup: %v", st)
		}
	}
}

func BenchmarkLookupAlias(b *testing.B) {
	r := newRig(b)
	r.makeFile(r.lock, "a")
	b.ReportAllocs()
	for b.Loop() {
		var out fuse.EntryOut
		h := header(rootIno, 0)
		if st := r.lock.Lookup(nil, &h, "a@ex", &out); st != fuse.OK {
			b.Fatalf("lookup: %v", st)
		}
		r.lock.Forget(out.NodeId, 1)
	}
}

func BenchmarkCommit(b *testing.B) {
	r := newRig(b)
	fh := r.open(r.lock, r.makeFile(r.lock, "a"), syscall.O_RDWR, 0, fuse.OK)
	b.ReportAllocs()
	for b.Loop() {
		r.write(r.lock, fh, 0, "value", 1, fuse.OK)
		r.flush(r.lock, fh, 1, fuse.OK)
	}
}
