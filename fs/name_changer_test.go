package fs

import (
	"fmt"
	"slices"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/nodeid"
)

func TestNameOperationsRejectInvalidRequests(t *testing.T) {
	r := newRig(t)
	r.makeFile(r.lock, "a")
	for _, test := range []struct {
		name string
		mode uint32
		want fuse.Status
	}{
		{"a", syscall.S_IFREG, fuse.Status(syscall.ESTALE)}, // the kernel looks the name up again
		{"b@ex", syscall.S_IFREG, fuse.EINVAL},
		{"b@ex,wait=soon", syscall.S_IFREG, fuse.EINVAL},
		{"b@events", syscall.S_IFREG, fuse.EINVAL},
		{".lock", syscall.S_IFREG, fuse.EPERM},
		{".lockfs", syscall.S_IFREG, fuse.EPERM},
		{"fifo", syscall.S_IFIFO, fuse.EPERM},
		{"socket", syscall.S_IFSOCK, fuse.EPERM},
		{string(slices.Repeat([]byte("n"), 256)), syscall.S_IFREG, fuse.Status(syscall.ENAMETOOLONG)},
	} {
		in := fuse.MknodIn{InHeader: header(rootIno, 0), Mode: test.mode | 0o644}
		if st := r.lock.Mknod(nil, &in, test.name, new(fuse.EntryOut)); st != test.want {
			t.Errorf("mknod %q: %v, want %v", test.name, st, test.want)
		}
	}
	h := header(rootIno, 0)
	for _, name := range []string{".lock", ".lockfs"} {
		r.wantStatus("unlink "+name, r.lock.Unlink(nil, &h, name), fuse.EPERM)
	}
	r.wantStatus("unlink of an alias", r.lock.Unlink(nil, &h, "a@ex"), fuse.EINVAL)
	rename := fuse.RenameIn{InHeader: header(rootIno, 0), Newdir: rootIno}
	r.wantStatus("rename to an alias", r.lock.Rename(nil, &rename, "a", "a@pr"), fuse.EINVAL)
	rename.Flags = 2 // RENAME_EXCHANGE
	r.wantStatus("exchange", r.lock.Rename(nil, &rename, "a", "b"), fuse.EINVAL)
	rename.Flags = 0
	r.wantStatus("rename in dlmfs", r.dlmfs.Rename(nil, &rename, "a", "b"), fuse.EPERM)
}

// If another process has created a name since the LOOKUP, the first MKNOD must fail with ESTALE,
// which makes the kernel repeat the lookup. If the kernel then sends a second MKNOD, that one must
// fail with EEXIST.
func TestMakeExistingName(t *testing.T) {
	r := newRig(t)
	r.makeFile(r.lock, "a")
	in := fuse.MknodIn{InHeader: header(rootIno, 0), Mode: syscall.S_IFREG | 0o644}
	again, exists := fuse.Status(syscall.ESTALE), fuse.Status(syscall.EEXIST)
	r.wantStatus("mknod", r.lock.Mknod(nil, &in, "a", new(fuse.EntryOut)), again)
	r.wantStatus("mknod once more", r.lock.Mknod(nil, &in, "a", new(fuse.EntryOut)), exists)
	r.wantStatus("mknod of the next open", r.lock.Mknod(nil, &in, "a", new(fuse.EntryOut)), again)
	r.lookup(r.lock, rootIno, "a")
	r.wantStatus("mknod after it was found", r.lock.Mknod(nil, &in, "a", new(fuse.EntryOut)), again)
	r.wantStatus("mkdir", r.lock.Mkdir(nil, &fuse.MkdirIn{InHeader: in.InHeader, Mode: 0o755}, "a", new(fuse.EntryOut)), exists)
}

func TestSetGIDDirectoryPassesOnItsGroup(t *testing.T) {
	r := newRig(t)
	var dir, sub, file fuse.EntryOut
	r.wantStatus("mkdir", r.lock.Mkdir(nil, &fuse.MkdirIn{InHeader: header(rootIno, 5), Mode: 0o2775}, "d", &dir), fuse.OK)
	r.wantStatus("mkdir", r.lock.Mkdir(nil, &fuse.MkdirIn{InHeader: header(dir.NodeId, 6), Mode: 0o755}, "sub", &sub), fuse.OK)
	r.wantStatus("mknod", r.lock.Mknod(nil, &fuse.MknodIn{InHeader: header(dir.NodeId, 6), Mode: syscall.S_IFREG | 0o644}, "f", &file), fuse.OK)
	if sub.Gid != 5 || sub.Mode&syscall.S_ISGID == 0 || file.Gid != 5 || file.Mode&syscall.S_ISGID != 0 || file.Uid != 6 {
		t.Errorf("subdirectory = %+v, file = %+v; want both in group 5, and set-group-ID only on the subdirectory", sub.Attr, file.Attr)
	}
}

func TestLookups(t *testing.T) {
	r := newRig(t)
	node := r.makeFile(r.lock, "a")
	h := header(rootIno, 0)
	for _, test := range []struct {
		name  string
		want  fuse.Status
		node  uint64 // 0 if absent or an alias
		kept  bool   // the kernel may cache the entry
		alias bool
	}{
		{"a", fuse.OK, node, true, false},
		{"none", fuse.OK, 0, false, false}, // another host may create it at any time
		{"none@ex", fuse.ENOENT, 0, false, false},
		{"a@ex", fuse.OK, 0, false, true},
		{".lock", fuse.OK, rootIno | nodeid.LockFileBit, true, false},
		{".lock@pr", fuse.OK, 0, false, true},
		{"a@pr,wait=no", fuse.EINVAL, 0, false, false},
		{"a@zz", fuse.OK, 0, false, false},
	} {
		var out fuse.EntryOut
		if st := r.lock.Lookup(nil, &h, test.name, &out); st != test.want {
			t.Errorf("lookup %s: %v, want %v", test.name, st, test.want)
			continue
		}
		if got := out.EntryTimeout() > 0; got != test.kept {
			t.Errorf("lookup %s: cached for %v, want cached = %v", test.name, out.EntryTimeout(), test.kept)
		}
		if nodeid.IsAlias(out.NodeId) != test.alias || (!test.alias && out.NodeId != test.node) {
			t.Errorf("lookup %s: node ID %#x, want %#x or alias = %v", test.name, out.NodeId, test.node, test.alias)
		}
		if test.alias {
			if out.AttrTimeout() != 0 {
				t.Errorf("lookup %s: attributes cached for %v, want 0", test.name, out.AttrTimeout())
			}
			id := out.NodeId
			if st := r.lock.Lookup(nil, &h, test.name, &out); st != fuse.OK || out.NodeId != id {
				t.Errorf("second lookup of %s: %v, node ID %#x; want OK, %#x", test.name, st, out.NodeId, id)
			}
			r.lock.Forget(id, 1)
			if _, known := r.lock.aliases.Get(id); !known {
				t.Errorf("%s was dropped before its last LOOKUP was forgotten", test.name)
			}
			r.lock.Forget(id, 1)
			r.open(r.lock, out.NodeId, syscall.O_RDONLY, 0, fuse.Status(syscall.ESTALE))
		}
	}
	r.lock.aliases.Each(func(id uint64, _ aliasNode, _ uint64) { t.Errorf("alias %#x remains after Forget", id) })
}

// READDIRPLUS must return the current attributes of each entry, and no attributes for entries that
// were removed or replaced since the listing started.
func TestListingWithAttributes(t *testing.T) {
	r := newRig(t)
	for _, name := range []string{"kept", "moved", "removed"} {
		r.makeFile(r.lock, name)
	}
	out := fuse.OpenOut{}
	r.wantStatus("opendir", r.lock.OpenDir(nil, &fuse.OpenIn{InHeader: header(rootIno, 0)}, &out), fuse.OK)
	list := func(from uint64) (entries []fuse.EntryOut) {
		buf := make([]byte, 4096)
		l := fuse.NewDirEntryList(buf, from)
		in := fuse.ReadIn{InHeader: header(rootIno, 0), Fh: out.Fh, Offset: from}
		r.wantStatus("readdirplus", r.lock.ReadDirPlus(nil, &in, l), fuse.OK)
		_, entries, err := fuse.ParseDirLookupEntries(l.Bytes())
		if err != nil {
			t.Fatal(err)
		}
		return entries
	}
	const dots = firstEntry // "." and ".." come without attributes
	for i, e := range list(0) {
		if (e.NodeId != 0) != (i >= dots) || e.NodeId != e.Ino {
			t.Errorf("entry %d = %+v, want attributes for all entries except . and ..", i, e)
		}
	}
	h := header(rootIno, 0)
	r.wantStatus("unlink", r.lock.Unlink(nil, &h, "removed"), fuse.OK)
	r.wantStatus("rename", r.lock.Rename(nil, &fuse.RenameIn{InHeader: h, Newdir: rootIno}, "moved", "elsewhere"), fuse.OK)
	entries := list(dots) // continues the listing started above
	if len(entries) != 3 || entries[0].NodeId == 0 || entries[1].NodeId != 0 || entries[2].NodeId != 0 {
		t.Errorf("entries = %+v, want three, with attributes only for the first", entries)
	}
}

func TestListing(t *testing.T) {
	r := newRig(t)
	const n = 100
	var want []string
	for i := range n {
		want = append(want, fmt.Sprintf("name%03d", i))
		r.makeFile(r.lock, want[i])
	}
	out := fuse.OpenOut{}
	r.wantStatus("opendir", r.lock.OpenDir(nil, &fuse.OpenIn{InHeader: header(rootIno, 0)}, &out), fuse.OK)
	list := func(from uint64, during func(i int)) (names []string) {
		buf := make([]byte, 300)
		for i := 0; ; i++ {
			l := fuse.NewDirEntryList(buf, from)
			in := fuse.ReadIn{InHeader: header(rootIno, 0), Fh: out.Fh, Offset: from}
			r.wantStatus("readdir", r.lock.ReadDir(nil, &in, l), fuse.OK)
			entries, err := fuse.ParseDirEntries(l.Bytes())
			if err != nil {
				t.Fatal(err)
			}
			if len(entries) == 0 {
				return names
			}
			for _, e := range entries {
				names = append(names, e.Name)
				from = e.Off
			}
			if during != nil {
				during(i)
			}
		}
	}
	all := append([]string{".", ".."}, want...)
	if got := list(0, nil); !slices.Equal(got, all) {
		t.Errorf("listing = %q, want %q", got, all)
	}
	if got := list(50, nil); !slices.Equal(got, all[50:]) {
		t.Errorf("listing from offset 50 = %q, want %q", got, all[50:])
	}
	h := header(rootIno, 0)
	removed := func(i int) { r.wantStatus("unlink", r.lock.Unlink(nil, &h, want[i]), fuse.OK) }
	if got := list(0, removed); !slices.Equal(got, all) {
		t.Errorf("listing while names are removed = %q, want %q", got, all)
	}
	if got := list(0, nil); len(got) >= len(all) {
		t.Errorf("a listing from the beginning shows removed names: %q", got)
	}
}

func TestLockFileAttributes(t *testing.T) {
	r := newRig(t)
	node := rootIno | nodeid.LockFileBit
	set := fuse.SetAttrIn{SetAttrInCommon: fuse.SetAttrInCommon{InHeader: header(node, 0), Valid: fuse.FATTR_MODE, Mode: 0o600}}
	r.wantStatus("chmod .lock", r.lock.SetAttr(nil, &set, new(fuse.AttrOut)), fuse.EPERM)
	set.Valid, set.NodeId = fuse.FATTR_MODE, rootIno
	r.wantStatus("chmod", r.lock.SetAttr(nil, &set, new(fuse.AttrOut)), fuse.OK)
	var out fuse.AttrOut
	r.wantStatus("stat .lock", r.lock.GetAttr(nil, &fuse.GetAttrIn{InHeader: header(node, 0)}, &out), fuse.OK)
	if out.Mode != syscall.S_IFREG|0o600 {
		t.Errorf("mode of .lock = %o, want a regular file with mode 600", out.Mode)
	}
	fh := r.open(r.lock, node, syscall.O_RDWR, 0, fuse.OK)
	r.write(r.lock, fh, 0, "of the directory", writer, fuse.OK)
	r.flush(r.lock, fh, writer, fuse.OK)
	r.wantValue(node, "of the directory")
}

func TestErrorsLeaveNothingOpen(t *testing.T) {
	r := newRig(t)
	node := r.makeFile(r.lock, "a")
	held := r.open(r.lock, node, syscall.O_RDWR, 0, fuse.OK)
	r.open(r.lock, node, syscall.O_RDWR|syscall.O_NONBLOCK, 0, fuse.EAGAIN)
	reader := r.open(r.lock, node, syscall.O_RDONLY, 1, fuse.OK)
	r.flock(r.lock, reader, syscall.F_WRLCK, fuse.EACCES)
	r.release(r.lock, reader)
	r.open(r.posix, 12345, syscall.O_RDWR, 0, fuse.Status(syscall.ESTALE))
	cancel := make(chan struct{})
	close(cancel)
	in := fuse.OpenIn{InHeader: header(node, 0), Flags: syscall.O_WRONLY}
	in.Pid = 0 // another process; the holder itself would get EDEADLK
	r.wantStatus("interrupted open", r.lock.Open(cancel, &in, new(fuse.OpenOut)), fuse.EINTR)
	if n := len(r.lock.handles.all()); n != 1 {
		t.Errorf("%d open handles, want 1", n)
	}
	if r.posix.openNodes.IsOpen(12345) {
		t.Error("a node counts as open after its OPEN failed")
	}
	r.release(r.lock, held)
	if s := r.host.Status(); s.Locks != 0 {
		t.Errorf("%d locks remain, want 0", s.Locks)
	}
}
