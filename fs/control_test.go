package fs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// newMount returns one more mount of the host, with control files that need the data of the options.
func (r *rig) newMount(o Options) *FS {
	o.Host, o.HostMounts = r.host, r.hostMounts
	f := New(o)
	r.tb.Cleanup(f.OnUnmount)
	return f
}

// openControl opens a control file, and expects that answer.
func (r *rig) openControl(f *FS, path string, flags, uid uint32, want fuse.Status) uint64 {
	r.tb.Helper()
	node := r.lookup(f, rootIno, ".lockfs")
	for name := range strings.SplitSeq(path, "/") {
		node = r.lookup(f, node, name)
	}
	return r.open(f, node, flags, uid, want)
}

// readPart reads at most n bytes at an offset, and expects that answer.
func (r *rig) readPart(f *FS, fh, off uint64, n int, want fuse.Status) string {
	r.tb.Helper()
	buf := make([]byte, n)
	in := fuse.ReadIn{InHeader: header(0, 0), Fh: fh, Offset: off, Size: uint32(n), ReadFlags: fuse.READ_LOCKOWNER}
	res, st := f.Read(nil, &in, buf)
	r.wantStatus("read", st, want)
	got, _ := res.Bytes(nil)
	return string(got)
}

// listControl returns the names in a directory of .lockfs.
func (r *rig) listControl(f *FS, path ...string) (names []string) {
	r.tb.Helper()
	node := r.lookup(f, rootIno, ".lockfs")
	for _, name := range path {
		node = r.lookup(f, node, name)
	}
	var out fuse.OpenOut
	r.wantStatus("opendir", f.OpenDir(nil, &fuse.OpenIn{InHeader: header(node, 0)}, &out), fuse.OK)
	defer f.ReleaseDir(&fuse.ReleaseIn{Fh: out.Fh})
	for _, e := range f.handles.get(out.Fh).(*controlListing).entries {
		names = append(names, e.Name)
	}
	return names[2:]
}

func TestHostFiles(t *testing.T) {
	r := newRig(t)
	if names := r.listControl(r.lock); slices.Contains(names, "hosts") {
		t.Errorf("without hosts: %v", names)
	}
	h := header(r.lookup(r.lock, rootIno, ".lockfs"), 0)
	r.wantStatus("lookup without hosts", r.lock.Lookup(nil, &h, "hosts", new(fuse.EntryOut)), fuse.ENOENT)
	hosts := []HostFacts{
		{Name: "alpha", Facts: []Fact{{"role", "leader"}, {"address", "10.0.0.1:7420"}, {"left", ""}}},
		{Name: "a/b\n"}, {Name: "a/b\n"}, {Name: ""}, {Name: ".."},
	}
	f := r.newMount(Options{Hosts: func() []HostFacts { return hosts }})
	if got, want := r.listControl(f, "hosts"), []string{"alpha", "a_b\n", "a_b\n#2", "__"}; !slices.Equal(got, want) {
		t.Errorf("hosts: %q, want %q", got, want)
	}
	r.read(f, r.openControl(f, "hosts/alpha", syscall.O_RDONLY, 1000, fuse.OK), "host=alpha\nrole=leader\naddress=10.0.0.1:7420\n")
	r.read(f, r.openControl(f, "hosts/a_b\n#2", syscall.O_RDONLY, 0, fuse.OK), "host=a/b\\012\n")
	r.openControl(f, "hosts/alpha", syscall.O_RDWR, 0, fuse.EPERM)
	node := r.lookup(f, r.lookup(f, r.lookup(f, rootIno, ".lockfs"), "hosts"), "alpha")
	hosts = hosts[1:]
	r.open(f, node, syscall.O_RDONLY, 0, fuse.ENOENT)
	in := fuse.GetAttrIn{InHeader: header(node, 0)}
	r.wantStatus("stat of a host that left", f.GetAttr(nil, &in, new(fuse.AttrOut)), fuse.Status(syscall.ESTALE))
}

// TestDigest checks that equal states have equal digests, and that only root and the daemon's own user can read them.
func TestDigest(t *testing.T) {
	r := newRig(t)
	r.makeFile(r.lock, "a")
	r.openControl(r.posix, "digest", syscall.O_RDONLY, daemonUID+1000, fuse.EACCES)
	shown := func() (index, digest string) {
		fh := r.openControl(r.posix, "digest", syscall.O_RDONLY, 0, fuse.OK)
		defer r.release(r.posix, fh)
		if n, _ := fmt.Sscanf(r.readPart(r.posix, fh, 0, 1<<16, fuse.OK), "index=%s\ndigest=%64s\n", &index, &digest); n != 2 {
			t.Fatalf("index %q, digest %q", index, digest)
		}
		return index, digest
	}
	i1, d1 := shown()
	if i2, d2 := shown(); i1 == i2 && d1 != d2 || len(d1) != 64 {
		t.Errorf("index %s digest %q, then index %s digest %q", i1, d1, i2, d2)
	}
	r.makeFile(r.lock, "b")
	if i2, d2 := shown(); i1 == i2 || d1 == d2 {
		t.Errorf("after a change: index %s digest %q, then index %s digest %q", i1, d1, i2, d2)
	}
}

func TestSnapshotFile(t *testing.T) {
	r := newRig(t)
	node := r.makeFile(r.lock, "a")
	fh := r.open(r.posix, node, syscall.O_WRONLY, 0, fuse.OK)
	r.write(r.posix, fh, 0, strings.Repeat("value", 40_000), 1, fuse.OK)
	f := r.newMount(Options{Snapshot: func(w io.Writer) error {
		_, err := r.host.View().WriteTo(w)
		return err
	}})
	r.openControl(f, "snapshot", syscall.O_RDONLY, daemonUID+1000, fuse.EACCES)
	r.openControl(f, "snapshot", syscall.O_WRONLY, 0, fuse.EPERM)
	s := r.openControl(f, "snapshot", syscall.O_RDONLY, 0, fuse.OK)
	second := r.openControl(f, "snapshot", syscall.O_RDONLY, 0, fuse.OK)
	r.openControl(f, "snapshot", syscall.O_RDONLY, 0, fuse.Status(syscall.EBUSY))
	var all bytes.Buffer
	for n := 1; ; n = 2*n%100_000 + 1 {
		piece := r.readPart(f, s, uint64(all.Len()), n, fuse.OK)
		if piece == "" {
			break
		}
		all.WriteString(piece)
		if all.Len() == 1 {
			r.readPart(f, s, 0, 10, fuse.Status(syscall.ESPIPE))
			r.readPart(f, s, 1000, 10, fuse.Status(syscall.ESPIPE))
		}
	}
	if got, err := state.ReadSnapshot(&all); err != nil || len(got.View().Node(node).Value) != 200_000 {
		t.Errorf("the snapshot: %v", err)
	}
	r.release(f, s)
	r.release(f, second) // its writer ends although nothing was read
	f.background.Wait()
	if n := f.snapshotCount.Load(); n != 0 {
		t.Errorf("%d snapshots are open", n)
	}
}

func TestSnapshotFails(t *testing.T) {
	r := newRig(t)
	f := r.newMount(Options{Snapshot: func(w io.Writer) error {
		if _, err := io.WriteString(w, "the beginning"); err != nil {
			return err
		}
		return errors.New("no more")
	}})
	s := r.openControl(f, "snapshot", syscall.O_RDONLY, 0, fuse.OK)
	r.readPart(f, s, 0, 100, fuse.EIO)
	r.readPart(f, s, 0, 100, fuse.EIO)
	r.release(f, s)
}

// TestCommands writes a line in parts, reads an answer in parts, and writes invalid commands.
func TestCommands(t *testing.T) {
	r := newRig(t)
	proceed := make(chan struct{})
	f := r.newMount(Options{Control: func(ctx context.Context, line string) (string, error) {
		switch line {
		case "wait":
			select {
			case <-proceed:
			case <-ctx.Done():
			}
			return "", ctx.Err()
		case "fail":
			return "", errors.New("it does not go")
		}
		return "did " + line, nil
	}})
	r.openControl(f, "control", syscall.O_RDWR, daemonUID+1000, fuse.EACCES)
	fh := r.openControl(f, "control", syscall.O_RDWR, 0, fuse.OK)
	if got := r.readPart(f, fh, 0, 100, fuse.OK); got != "" {
		t.Errorf("without a command: %q", got)
	}
	say := func(fh uint64, text string, want fuse.Status) { r.tb.Helper(); r.write(f, fh, 17, text, 1, want) }
	for _, test := range []struct {
		text string
		want fuse.Status
	}{
		{"\n", fuse.EINVAL}, {"a\nb\n", fuse.EINVAL}, {"a\nb", fuse.EINVAL}, {"a\x00\n", fuse.EINVAL}, {"\xff\n", fuse.EINVAL},
		{strings.Repeat("x", maxCommandLine) + "\n", fuse.Status(syscall.E2BIG)},
	} {
		say(fh, test.text, test.want)
	}
	say(fh, "lea", fuse.OK)
	if got := r.readPart(f, fh, 0, 100, fuse.OK); got != "" {
		t.Errorf("before the line's end: %q", got)
	}
	say(fh, "ve\n", fuse.OK)
	var answer string
	for off := uint64(40); ; off++ {
		piece := r.readPart(f, fh, off, 3, fuse.OK)
		if piece == "" {
			break
		}
		answer += piece
	}
	if answer != "ok\ndid leave\n" {
		t.Errorf("answer %q", answer)
	}
	say(fh, "fail\n", fuse.OK)
	if got := r.readPart(f, fh, 0, 100, fuse.OK); got != "error it does not go\n" {
		t.Errorf("an error: %q", got)
	}

	say(fh, "wait\n", fuse.OK)
	say(fh, "more\n", fuse.Status(syscall.EBUSY))
	cancel := make(chan struct{})
	close(cancel)
	_, st := f.Read(cancel, &fuse.ReadIn{Fh: fh, Size: 10, ReadFlags: fuse.READ_LOCKOWNER}, make([]byte, 10))
	r.wantStatus("an interrupted read", st, fuse.EINTR)
	var others []uint64
	for range maxCommands - 1 {
		other := r.openControl(f, "control", syscall.O_RDWR|syscall.O_NONBLOCK, 0, fuse.OK)
		say(other, "wait\n", fuse.OK)
		r.readPart(f, other, 0, 10, fuse.EAGAIN)
		others = append(others, other)
	}
	last := r.openControl(f, "control", syscall.O_RDWR, 0, fuse.OK)
	say(last, "x\n", fuse.EAGAIN)
	r.release(f, others[0]) // its command continues
	close(proceed)
	if got := r.readPart(f, fh, 0, 100, fuse.OK); got != "ok\n" {
		t.Errorf("after a wait: %q", got)
	}
}

// TestUnmountEndsCommand checks that the end of the mount ends a running command.
func TestUnmountEndsCommand(t *testing.T) {
	r := newRig(t)
	f := New(Options{Host: r.host, HostMounts: r.hostMounts, Control: func(ctx context.Context, _ string) (string, error) {
		<-ctx.Done()
		return "", ctx.Err()
	}})
	fh := r.openControl(f, "control", syscall.O_WRONLY, 0, fuse.OK)
	r.write(f, fh, 0, "leave\n", 1, fuse.OK)
	f.OnUnmount()
}

// TestListedLocksKeepTheirNames checks that after a long listing each waiting request is found under its listed name, though its position
// in the queue has changed.
func TestListedLocksKeepTheirNames(t *testing.T) {
	r := newRig(t)
	ino := r.makeFile(r.lock, "a")
	locks := make([]lockd.Lock, 2*minLockListing)
	for i := range locks {
		if err := r.host.LockAsync(&lockd.Call{PID: uint32(1<<30 + i)}, &locks[i], lockd.Request{Ino: ino, Mode: queue.EX}); err != nil {
			t.Fatal(err)
		}
	}
	names := r.listControl(r.lock, "waiting", "a")
	if len(names) != len(locks)-1 {
		t.Fatalf("%d wait, %d are listed", len(locks)-1, len(names))
	}
	r.host.Release(&locks[1])
	dir := header(r.lookup(r.lock, r.lookup(r.lock, r.lookup(r.lock, rootIno, ".lockfs"), "waiting"), "a"), 0)
	for i, name := range names {
		want := fuse.OK
		if i == 0 {
			want = fuse.ENOENT
		}
		r.wantStatus("lookup of "+name, r.lock.Lookup(nil, &dir, name, new(fuse.EntryOut)), want)
	}
	if now := r.listControl(r.lock, "waiting", "a"); !strings.HasPrefix(names[1], "002.") || now[0] != "001."+names[1][4:] {
		t.Errorf("the second was %s, the first is now %s", names[1], now[0])
	}
}
