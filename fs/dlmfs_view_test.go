package fs

import (
	"fmt"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd"
)

// A lookup in the dlmfs view first records the name, and then takes an NL lock on its file. A
// rename through another mount view can drop the record between those two steps. The lock must not
// be leaked in that case.
func TestNameReleasedDuringLookupLeavesNoLock(t *testing.T) {
	r := newRig(t)
	var domain fuse.EntryOut
	r.wantStatus("mkdir", r.lock.Mkdir(nil, &fuse.MkdirIn{InHeader: fuse.InHeader{NodeId: rootIno}, Mode: 0o755}, "domain", &domain), fuse.OK)
	ino, names := domain.NodeId, r.lock.hostMounts.dlmfsNames
	names.Acquire(&lockd.Call{Park: func() { names.Release(ino) }}, ino, false)
	if names.Has(ino) || names.IsInUse(ino) {
		t.Errorf("after the release: Has = %v, IsInUse = %v; want both false", names.Has(ino), names.IsInUse(ino))
	}
}

// makeDomain creates a root-owned dlmfs domain (a directory) without using the dlmfs view. It
// creates one file in the domain per element of perms. Each file's name is its permission bits in
// octal, such as "644".
func (r *rig) makeDomain(perms ...uint32) (domain uint64) {
	var out fuse.EntryOut
	r.wantStatus("mkdir", r.lock.Mkdir(nil, &fuse.MkdirIn{InHeader: header(rootIno, 0), Mode: 0o755}, "domain", &out), fuse.OK)
	domain = out.NodeId
	for _, perm := range perms {
		r.wantStatus("mknod", r.posix.Mknod(nil, &fuse.MknodIn{InHeader: header(domain, 0), Mode: perm}, fmt.Sprintf("%o", perm), &out), fuse.OK)
	}
	return domain
}

// When the daemon looks up a name in order to emit an inotify event, the kernel must not cache the
// result. In the dlmfs view, a program's LOOKUP makes the host take the NL lock that keeps other
// hosts from deleting the file. A cached result would let the program skip that LOOKUP.
func TestDaemonsLookupLeavesNameUncached(t *testing.T) {
	r := newRig(t)
	h, out := header(r.makeDomain(0o666), 0), fuse.EntryOut{}
	r.wantStatus("lookup", r.dlmfs.ownCalls.lookup(&h, "666", &out), fuse.OK)
	if out.EntryTimeout() != 0 {
		t.Errorf("the kernel may cache the name for %v", out.EntryTimeout())
	}
}

func TestAcquiringDlmfsNameNeedsWritePermission(t *testing.T) {
	r := newRig(t)
	domain := r.makeDomain(0o600, 0o644, 0o666)
	readOnly := New(Options{Host: r.host, MountView: ViewDlmfs, HostMounts: r.hostMounts, Restrictions: Restrictions{ReadOnly: true}})
	t.Cleanup(readOnly.OnUnmount)
	for _, c := range []struct {
		fs       *FS
		uid      uint32
		parent   uint64
		name     string
		isCached bool
		isKept   bool
	}{
		{fs: r.dlmfs, uid: 7, parent: rootIno, name: "domain"},
		{fs: r.dlmfs, uid: 7, parent: domain, name: "600@pr"},
		{fs: r.dlmfs, uid: 7, parent: domain, name: "644"},
		{fs: readOnly, parent: domain, name: "666", isCached: true},
		{fs: r.dlmfs, uid: 7, parent: domain, name: "666", isCached: true, isKept: true},
	} {
		h, out := header(c.parent, c.uid), fuse.EntryOut{}
		r.wantStatus("lookup", c.fs.Lookup(nil, &h, c.name, &out), fuse.OK)
		locks := r.host.Locks(r.host.View().Lookup(c.parent, Resource(c.name)).Ino)
		isKept := len(locks) == 1 && locks[0].UID == c.uid && locks[0].PID == 0 && locks[0].PseudoPID == 0
		if isKept != c.isKept || (!isKept && len(locks) > 0) || (out.EntryTimeout() > 0) != c.isCached {
			t.Errorf("lookup of %s by user %d: cached for %v, locks %+v; want cached %v, name acquired %v", c.name, c.uid, out.EntryTimeout(), locks, c.isCached, c.isKept)
		}
	}
	if usage := r.host.UsageByUser(); usage[7].Locks != 1 || usage[0].Locks != 0 {
		t.Errorf("usage of root = %+v, of user 7 = %+v; want the name's lock charged only to user 7", usage[0], usage[7])
	}
}

// When a program creates a dlmfs name that already exists on other hosts, the daemon must check the
// permissions of the existing file. The kernel skips that check, because it believes that the file
// is new.
func TestCreatingOtherHostsDlmfsNameChecksPermission(t *testing.T) {
	r := newRig(t)
	domain := r.makeDomain(0o644, 0o666)
	for name, want := range map[string]fuse.Status{"644": fuse.EACCES, "666": fuse.OK} {
		r.wantStatus("mknod "+name, r.dlmfs.Mknod(nil, &fuse.MknodIn{InHeader: header(domain, 7), Mode: 0o666}, name, new(fuse.EntryOut)), want)
		if has := r.hostMounts.dlmfsNames.Has(r.host.View().Lookup(domain, name).Ino); has != (want == fuse.OK) {
			t.Errorf("host has name %s = %v, want %v", name, has, want == fuse.OK)
		}
	}
}

func TestFailedRenameInAnotherViewKeepsDlmfsNames(t *testing.T) {
	r := newRig(t)
	domain := r.makeDomain(0o666)
	r.wantStatus("chmod", r.lock.SetAttr(nil, &fuse.SetAttrIn{SetAttrInCommon: fuse.SetAttrInCommon{
		InHeader: header(domain, 0), Valid: fuse.FATTR_MODE, Mode: 0o777,
	}}, new(fuse.AttrOut)), fuse.OK)
	h := header(rootIno, 7)
	r.wantStatus("lookup", r.dlmfs.Lookup(nil, &h, "domain", new(fuse.EntryOut)), fuse.OK)
	r.lookup(r.dlmfs, domain, "666")

	move := fuse.RenameIn{InHeader: header(rootIno, 0), Newdir: rootIno}
	r.wantStatus("rename", r.lock.Rename(nil, &move, "domain", "other"), fuse.EBUSY)
	if locks := r.host.Locks(domain); !r.dlmfs.dlmfs.isListed(domain) || len(locks) != 1 || locks[0].UID != 7 {
		t.Errorf("after the failed rename: listed = %v, locks = %+v; want it listed with user 7's lock", r.dlmfs.dlmfs.isListed(domain), locks)
	}

	h = header(domain, 0)
	r.wantStatus("unlink", r.lock.Unlink(nil, &h, "666"), fuse.OK)
	r.wantStatus("rename", r.lock.Rename(nil, &move, "domain", "other"), fuse.OK)
	if locks := r.host.Locks(domain); r.dlmfs.dlmfs.isListed(domain) || len(locks) != 0 {
		t.Errorf("after the rename: listed = %v, locks = %+v; want it unlisted and unlocked", r.dlmfs.dlmfs.isListed(domain), locks)
	}
}
