package controldir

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

	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

func TestHostFiles(t *testing.T) {
	r := newRig(t)
	if names := r.list(r.plain, ""); slices.Contains(names, "hosts") {
		t.Errorf(".lockfs without Options.Hosts lists %v, want no hosts directory", names)
	}
	r.lookupIn(r.plain, r.lookup(r.plain, ""), "hosts", fuse.ENOENT)

	hosts := []HostStatus{
		{Name: "alpha", Facts: []StatusField{{Key: "role", Value: "leader"}, {Key: "address", Value: "10.0.0.1:7420"}, {Key: "left"}}},
		{Name: "a/b\n"}, {Name: "a/b\n"}, {Name: ""}, {Name: ".."},
	}
	f := r.newMount(Options{Hosts: func() []HostStatus { return hosts }})
	if got, want := r.list(f, "hosts"), []string{"alpha", "a_b\n", "a_b\n#2", "__"}; !slices.Equal(got, want) {
		t.Errorf("hosts: %q, want %q", got, want)
	}
	r.wantText(r.open(f, "hosts/alpha", syscall.O_RDONLY, 1000, fuse.OK), "host=alpha\nrole=leader\naddress=10.0.0.1:7420\n")
	r.wantText(r.open(f, "hosts/a_b\n#2", syscall.O_RDONLY, 0, fuse.OK), "host=a/b\\012\n")
	r.open(f, "hosts/alpha", syscall.O_RDWR, 0, fuse.EPERM)

	node := r.lookup(f, "hosts/alpha")
	hosts = hosts[1:]
	_, errno := f.Open(callOf(0), node, syscall.O_RDONLY)
	r.wantStatus("open of a host that left", fuse.Status(errno), fuse.ENOENT)
	r.wantStatus("stat of a host that left", f.GetAttr(callOf(0), node, new(fuse.AttrOut)), fuse.Status(syscall.ESTALE))
}

// TestDigest checks that equal states have equal digests, and that only root and the daemon's own
// user can read them.
func TestDigest(t *testing.T) {
	r := newRig(t)
	r.makeFile("a")
	r.open(r.plain, "digest", syscall.O_RDONLY, DaemonUID+1000, fuse.EACCES)
	shown := func() (index, digest string) {
		file := r.open(r.plain, "digest", syscall.O_RDONLY, 0, fuse.OK)
		defer file.Release()
		if n, _ := fmt.Sscanf(r.readPart(file, 0, 1<<16, fuse.OK), "index=%s\ndigest=%64s\n", &index, &digest); n != 2 {
			t.Fatalf("cannot parse the digest file: index %q, digest %q", index, digest)
		}
		return index, digest
	}

	i1, d1 := shown()
	if i2, d2 := shown(); (i1 == i2 && d1 != d2) || len(d1) != 64 {
		t.Errorf("want the same 64-digit digest for the same index; got index %s digest %q, then index %s digest %q", i1, d1, i2, d2)
	}
	r.makeFile("b")
	if i2, d2 := shown(); i1 == i2 || d1 == d2 {
		t.Errorf("want a new index and digest after a change; got index %s digest %q, then index %s digest %q", i1, d1, i2, d2)
	}
}

func TestSnapshotFile(t *testing.T) {
	r := newRig(t)
	node := r.makeFile("a")
	value := &statepb.Commit_Whole{Whole: bytes.Repeat([]byte("value"), 40_000)}
	if _, err := r.host.Commit(callOf(0), nil, &statepb.Commit{Ino: node, Posix: true, Change: value}); err != nil {
		t.Fatal(err)
	}
	f := r.newMount(Options{Snapshot: func(w io.Writer) error {
		_, err := r.host.View().WriteTo(w)
		return err
	}})

	r.open(f, "snapshot", syscall.O_RDONLY, DaemonUID+1000, fuse.EACCES)
	r.open(f, "snapshot", syscall.O_WRONLY, 0, fuse.EPERM)
	s := r.open(f, "snapshot", syscall.O_RDONLY, 0, fuse.OK)
	second := r.open(f, "snapshot", syscall.O_RDONLY, 0, fuse.OK)
	r.open(f, "snapshot", syscall.O_RDONLY, 0, fuse.Status(syscall.EBUSY))

	var all bytes.Buffer
	for n := 1; ; n = 2*n%100_000 + 1 {
		piece := r.readPart(s, uint64(all.Len()), n, fuse.OK)
		if piece == "" {
			break
		}
		all.WriteString(piece)
		if all.Len() == 1 {
			r.readPart(s, 0, 10, fuse.Status(syscall.ESPIPE))
			r.readPart(s, 1000, 10, fuse.Status(syscall.ESPIPE))
		}
	}
	if got, err := state.ReadSnapshot(&all); err != nil || len(got.View().Node(node).Value) != 200_000 {
		t.Errorf("the snapshot is unreadable or lacks the value: %v", err)
	}

	s.Release()
	second.Release() // its writer must exit even though nothing was read
	f.options.Background.Wait()
	if n := f.snapshotCount.Load(); n != 0 {
		t.Errorf("%d snapshots are still open, want 0", n)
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
	s := r.open(f, "snapshot", syscall.O_RDONLY, 0, fuse.OK)
	r.readPart(s, 0, 100, fuse.EIO)
	r.readPart(s, 0, 100, fuse.EIO)
	s.Release()
}

// TestCommands checks that a command can be written and its response read in pieces, and that
// invalid and concurrent commands are rejected.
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

	r.open(f, "control", syscall.O_RDWR, DaemonUID+1000, fuse.EACCES)
	file := r.open(f, "control", syscall.O_RDWR, 0, fuse.OK)
	if got := r.readPart(file, 0, 100, fuse.OK); got != "" {
		t.Errorf("read before any command = %q, want nothing", got)
	}
	say := func(file virtualfile.File, text string, want fuse.Status) {
		t.Helper()
		_, errno := file.(virtualfile.WritableFile).Write([]byte(text))
		r.wantStatus("write", fuse.Status(errno), want)
	}

	for _, test := range []struct {
		text string
		want fuse.Status
	}{
		{"\n", fuse.EINVAL}, {"a\nb\n", fuse.EINVAL}, {"a\nb", fuse.EINVAL}, {"a\x00\n", fuse.EINVAL}, {"\xff\n", fuse.EINVAL},
		{strings.Repeat("x", maxCommandLine) + "\n", fuse.Status(syscall.E2BIG)},
	} {
		say(file, test.text, test.want)
	}

	say(file, "lea", fuse.OK)
	if got := r.readPart(file, 0, 100, fuse.OK); got != "" {
		t.Errorf("read before the end of the line = %q, want nothing", got)
	}
	say(file, "ve\n", fuse.OK)
	var answer string
	for off := uint64(40); ; off++ {
		piece := r.readPart(file, off, 3, fuse.OK)
		if piece == "" {
			break
		}
		answer += piece
	}
	if answer != "ok\ndid leave\n" {
		t.Errorf("response = %q, want ok and the command's output", answer)
	}
	say(file, "fail\n", fuse.OK)
	if got := r.readPart(file, 0, 100, fuse.OK); got != "error it does not go\n" {
		t.Errorf("response to a failing command = %q, want its error", got)
	}

	say(file, "wait\n", fuse.OK)
	say(file, "more\n", fuse.Status(syscall.EBUSY))
	cancel := make(chan struct{})
	close(cancel)
	_, errno := file.Read(&lockd.Call{Cancel: cancel}, 0, make([]byte, 10))
	r.wantStatus("an interrupted read", fuse.Status(errno), fuse.EINTR)

	var others []virtualfile.File
	for range maxCommands - 1 {
		other := r.open(f, "control", syscall.O_RDWR|syscall.O_NONBLOCK, 0, fuse.OK)
		say(other, "wait\n", fuse.OK)
		r.readPart(other, 0, 10, fuse.EAGAIN)
		others = append(others, other)
	}
	last := r.open(f, "control", syscall.O_RDWR, 0, fuse.OK)
	say(last, "x\n", fuse.EAGAIN)
	others[0].Release() // closing the file does not stop its command
	close(proceed)
	if got := r.readPart(file, 0, 100, fuse.OK); got != "ok\n" {
		t.Errorf("response to a blocking command = %q, want ok", got)
	}
}

// The file name of a request in .lockfs/waiting depends on its queue position.
// TestListedLocksKeepTheirNames checks that the names in a long listing stay valid when the queue
// advances.
func TestListedLocksKeepTheirNames(t *testing.T) {
	r := newRig(t)
	ino := r.makeFile("a")
	locks := make([]lockd.Lock, 2*minLockListing)
	for i := range locks {
		request := r.host.LockAsync
		if i == 0 { // the holder must have its lock before the listing
			request = r.host.Lock
		}
		if err := request(&lockd.Call{PID: uint32(1<<30 + i)}, &locks[i], lockd.Request{Ino: ino, Mode: queue.EX}); err != nil {
			t.Fatal(err)
		}
	}

	names := r.list(r.plain, "waiting/a")
	if len(names) != len(locks)-1 {
		t.Fatalf("%d requests are waiting, but %d are listed", len(locks)-1, len(names))
	}

	r.host.Release(&locks[1])
	dir := r.lookup(r.plain, "waiting/a")
	for i, name := range names {
		want := fuse.OK
		if i == 0 {
			want = fuse.ENOENT
		}
		r.lookupIn(r.plain, dir, name, want)
	}
	if now := r.list(r.plain, "waiting/a"); !strings.HasPrefix(names[1], "002.") || now[0] != "001."+names[1][4:] {
		t.Errorf("the second waiter was listed as %s, and should now be first, but the first is %s", names[1], now[0])
	}
}
