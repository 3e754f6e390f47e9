package controldir

import (
	"log/slog"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/fs/internal/invalidation"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/lockdtest"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// rig is a test host with an in-memory log. There is no kernel: tests call the FS methods as
// package fs would.
type rig struct {
	t      *testing.T
	host   *lockd.Host
	shared Shared
	plain  *FS // a mount with none of the optional callbacks
}

// newRig starts a host. It is closed at the end of the test.
func newRig(t *testing.T) *rig {
	t.Helper()
	log := lockdtest.New()
	t.Cleanup(log.Close)
	link := log.NewLink()
	r := &rig{t: t, host: lockd.New(lockd.Config{Name: "test", Log: link, Logger: slog.New(slog.DiscardHandler)})}
	link.Attach(r.host)
	if err := r.host.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.host.Close() })
	r.plain = r.newMount(Options{})
	return r
}

type noKernel struct{}

func (noKernel) Wake(*conn.PollWaiters)             {}
func (noKernel) Invalidations() *invalidation.Queue { return invalidation.NewClosed() }

// newMount returns the .lockfs of an additional mount on the host, using the callbacks in o.
func (r *rig) newMount(o Options) *FS {
	o.Host, o.Shared, o.Kernel, o.Logger = r.host, &r.shared, noKernel{}, slog.New(slog.DiscardHandler)
	o.Permissions = &permission.Checker{Host: r.host, Logger: o.Logger, GroupsOf: func(*lockd.Call) ([]uint32, error) { return nil, nil }}
	o.Context, o.Background = r.t.Context(), new(sync.WaitGroup)
	r.t.Cleanup(o.Background.Wait)
	return New(o)
}

// callOf returns a Call from this process, acting as the given user.
func callOf(uid uint32) *lockd.Call { return &lockd.Call{PID: uint32(os.Getpid()), UID: uid, GID: uid} }

// wantStatus fails the test unless a request returned the expected status.
func (r *rig) wantStatus(what string, got, want fuse.Status) {
	r.t.Helper()
	if got != want {
		r.t.Fatalf("%s: %v, want %v", what, got, want)
	}
}

// makeNode creates a root-owned file or directory in the tree, and returns its inode number.
func (r *rig) makeNode(parent uint64, name string, perm uint32, dir bool) uint64 {
	r.t.Helper()
	op := &statepb.Make{Parent: parent, Name: []byte(name), Perm: perm, Dir: dir}
	result, err := r.host.Execute(callOf(0), &statepb.Command{Op: &statepb.Command_Make{Make: op}})
	if err != nil {
		r.t.Fatal(err)
	}
	return result.Ino
}

// makeFile creates a file in the root of the tree.
func (r *rig) makeFile(name string) uint64 { return r.makeNode(state.Root, name, 0o644, false) }

// lookupIn looks up a name in a directory, and fails the test unless it gets the expected status.
func (r *rig) lookupIn(f *FS, dir uint64, name string, want fuse.Status) uint64 {
	r.t.Helper()
	var out fuse.EntryOut
	_, err := f.Lookup(callOf(0), &fuse.InHeader{NodeId: dir}, name, &out)
	r.wantStatus("lookup of "+name, fuse.ToStatus(err), want)
	return out.NodeId
}

// lookup returns the node ID of a path under .lockfs. An empty path means .lockfs itself.
func (r *rig) lookup(f *FS, path string) uint64 {
	r.t.Helper()
	node := r.lookupIn(f, state.Root, state.ControlName, fuse.OK)
	for name := range strings.FieldsFuncSeq(path, func(c rune) bool { return c == '/' }) {
		node = r.lookupIn(f, node, name, fuse.OK)
	}
	return node
}

// open opens a file as the given user, and fails the test unless the status is want.
func (r *rig) open(f *FS, path string, flags, uid uint32, want fuse.Status) virtualfile.File {
	r.t.Helper()
	file, errno := f.Open(callOf(uid), r.lookup(f, path), flags)
	r.wantStatus("open of "+path, fuse.Status(errno), want)
	return file
}

// readPart reads up to n bytes at an offset, and fails the test unless it gets the expected status.
func (r *rig) readPart(file virtualfile.File, off uint64, n int, want fuse.Status) string {
	r.t.Helper()
	buf := make([]byte, n)
	n, errno := file.Read(callOf(0), off, buf)
	r.wantStatus("read", fuse.Status(errno), want)
	return string(buf[:n])
}

// wantText fails the test unless the file contains exactly want.
func (r *rig) wantText(file virtualfile.File, want string) {
	r.t.Helper()
	if got := r.readPart(file, 0, 1<<16, fuse.OK); got != want {
		r.t.Fatalf("read %q, want %q", got, want)
	}
}

// openDir returns a directory's entries, as seen by the given user.
func (r *rig) openDir(f *FS, dir uint64, uid uint32) (entries []fuse.DirEntry) {
	r.t.Helper()
	r.wantStatus("opendir", f.List(callOf(uid), dir, func(all []fuse.DirEntry) fuse.Status {
		entries = all
		return fuse.OK
	}), fuse.OK)
	return entries
}

// list returns the names in a directory, without "." and "..".
func (r *rig) list(f *FS, path string) (names []string) {
	r.t.Helper()
	for _, e := range r.openDir(f, r.lookup(f, path), 0)[2:] {
		names = append(names, e.Name)
	}
	return names
}
