package fs

import (
	"path/filepath"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/alias"
	"github.com/lockfs/lockfs/fs/internal/controldir"
	"github.com/lockfs/lockfs/fs/internal/inotify"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/state"
)

// nameResolver tells the kernel which node a name leads to.
type nameResolver struct {
	*core
	attributes *attributes
	control    *controldir.FS
	creator    *fileCreator
	dlmfs      *dlmfsView
	ephemeral  *ephemeralFiles
	freshness  *freshness
	nameRules  *nameRules
	staleCalls *staleCalls
}

// lookup resolves a name in a directory. The name may be a tree entry, the directory's .lock file,
// .lockfs in the root, or an alias.
func (rs *nameResolver) lookup(cancel <-chan struct{}, h *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	parent := h.NodeId
	if isStandIn(parent) {
		return rs.freshness.refuseStandIn(h)
	}
	if isControlEntry(parent, name) {
		return rs.lookupControl(h, name, out)
	}

	if nodeid.IsAlias(parent) {
		return rs.lookupRequests(h, name, out)
	}

	base, a, errno := rs.nameRules.parseAliasIn(parent, name)
	if errno != 0 {
		return fuse.Status(errno)
	}
	if requestKinds[a.Kind] != 0 {
		return rs.lookupChannel(h, name, a, out)
	}
	// Packages probe for a level. Where every open takes a lock, they must find no lock view.
	if rs.rules.hasDomains && (a.Level != 0 || a.Kind == alias.Follow) {
		return fuse.ENOENT
	}
	if a.Level > rs.host.View().Level() {
		return fuse.EINVAL // as from a daemon that does not know the option
	}
	if a.Create && !rs.isLockName(base) {
		return rs.lookupCreatingAlias(h, name, aliasNode{Alias: a, target: aliasTarget{dir: parent, name: base, uid: h.Uid}}, out)
	}
	a.Create = false // a directory always has its lock file

	st := rs.lookupExisting(cancel, h, name, base, a, out)
	if st != fuse.ENOENT {
		return st
	}
	if st := rs.catchUpForAbsence(h, name); st != fuse.OK {
		return st
	}
	st = rs.lookupExisting(cancel, h, name, base, a, out)
	if st != fuse.ENOENT || a.Kind != 0 {
		return st
	}
	rs.staleCalls.NoteLookup(h.Pid, inotify.Name{Parent: parent, Name: name}, 0)
	return rs.replyAbsent(parent, name, out)
}

// lookupExisting resolves a name, which is base or its alias a, by this host's copy of the tree. It
// returns ENOENT if that has no such file.
func (rs *nameResolver) lookupExisting(cancel <-chan struct{}, h *fuse.InHeader, name, base string, a alias.Alias, out *fuse.EntryOut) fuse.Status {
	parent := h.NodeId
	if rs.ephemeral.find(parent, base) != 0 {
		awaitDeletion := func(stop <-chan struct{}) fuse.Status { return rs.ephemeral.awaitDeletion(h, stop, parent, base) }
		if st := waitWithin(a.Wait, cancel, awaitDeletion); st != fuse.OK {
			return st
		}
	}
	if rs.rules.hasDomains && base != lockName && !rs.dlmfs.acquireName(h, parent, base) {
		return fuse.ENOENT
	}

	view := rs.host.View()
	if a.Kind != 0 {
		_, n := rs.nameRules.findNode(view, parent, base)
		return rs.lookupAlias(h, name, n, a, out)
	}

	node, n := rs.nameRules.findNode(view, parent, name)
	for n != nil && !rs.prepareLookupReply(h, view, n) {
		view = rs.host.View()
		node, n = rs.nameRules.findNode(view, parent, name)
	}
	if n == nil {
		return fuse.ENOENT
	}

	rs.staleCalls.NoteLookup(h.Pid, inotify.Name{Parent: parent, Name: name}, n.Ino)
	if node == n.Ino && rs.freshness.needsStandIn(h, view, n) {
		return rs.replyStandIn(n, out)
	}
	rs.attributes.fillEntry(out, node, n)
	// Changes to a shadowed directory are announced under its real name, so they would leave a
	// cached entry in place.
	if rs.needsEachLookup(view, n) || rs.nameRules.isShadowedDir(view, parent, name) {
		out.SetEntryTimeout(0)
	}
	return fuse.OK
}

// prepareLookupReply must be called before a LOOKUP returns n to the kernel. It returns false if
// the node has been removed in the meantime.
//
// If n is a new ephemeral file that inotify watchers have not been told about, prepareLookupReply
// emits IN_CREATE. If the kernel is retrying an open(2) after ESTALE, prepareLookupReply keeps the
// file from being removed until the OPEN arrives.
func (rs *nameResolver) prepareLookupReply(h *fuse.InHeader, view *state.View, n *state.Node) bool {
	if view.MayBeEphemeral(n) && !rs.freshness.announceBeforeReply(h, n.Ino) {
		return false
	}
	return rs.staleCalls.pinUntilOpen(h, n, false)
}

// needsEachLookup reports whether every lookup of n must reach the daemon, because it has side
// effects there. If so, the kernel must not cache the name.
func (rs *nameResolver) needsEachLookup(view *state.View, n *state.Node) bool {
	return view.MayBeEphemeral(n) || rs.dlmfs.mayAcquireName(view, n)
}

// replyAbsent replies to a LOOKUP with a negative entry. The kernel may cache it only on a mount
// with Options.StaleReads, because it would hide a name that another host has just created.
func (rs *nameResolver) replyAbsent(parent uint64, name string, out *fuse.EntryOut) fuse.Status {
	if uint64(len(name)) > rs.host.View().Limits().NameLen {
		return fuse.Status(syscall.ENAMETOOLONG)
	}

	out.NodeId = 0
	var valid time.Duration
	if rs.options.StaleReads {
		valid = min(rs.cacheTime(), negativeCacheTime())
	}
	rs.kernelCache.NoteAbsent(parent, name, valid)
	// If the name was created before NoteAbsent, no invalidation will follow, so the entry
	// must not be cached.
	if rs.host.View().Lookup(parent, name) == nil {
		out.SetEntryTimeout(valid)
	}
	return fuse.OK
}

// lookupAlias finds or creates the inode for an alias of n, or returns ENOENT if n is nil. In both
// cases, the reply forbids the kernel to cache the result.
func (rs *nameResolver) lookupAlias(h *fuse.InHeader, name string, n *state.Node, a alias.Alias, out *fuse.EntryOut) fuse.Status {
	if n == nil {
		return fuse.ENOENT
	}
	if n.Symlink {
		return status(state.IsSymlink, treeCall)
	}
	return rs.replyAlias(h, name, aliasNode{Alias: a, node: n.Ino | lockBitOf(n)}, out)
}

// replyAlias replies to a LOOKUP with the inode of an alias.
func (rs *nameResolver) replyAlias(h *fuse.InHeader, name string, node aliasNode, out *fuse.EntryOut) fuse.Status {
	if !rs.attributes.fillAliasAttr(&out.Attr, node) { // the file has just been removed
		return fuse.ENOENT
	}
	id, err := rs.aliases.Add(nodeid.AliasBit, node, h, name)
	rs.aliases.DropOldNames(rs.invalidations)
	if err != nil {
		return status(err, treeCall)
	}
	out.NodeId = id
	rs.attributes.setAliasID(&out.Attr, id, node)
	out.Generation = 1
	if node.Background && node.node == 0 {
		// This saves the GETATTR before the OPEN, which checks the permissions itself.
		out.SetAttrTimeout(kernelTick())
	}
	return fuse.OK
}

// lookupCreatingAlias handles the LOOKUP of an alias with the create option. It treats a file that
// is being deleted as missing. Waiting for the deletion is left to OPEN, which has a timeout.
func (rs *nameResolver) lookupCreatingAlias(h *fuse.InHeader, name string, node aliasNode, out *fuse.EntryOut) fuse.Status {
	ino := rs.ephemeral.find(node.target.dir, node.target.name)
	isBeingDeleted := ino != 0 && rs.hostMounts.pendingOps.DoneOf(ino) != nil && !rs.host.IsHeld(ino)
	if n := rs.creator.findTarget(h, node.target); n != nil && !n.Symlink && !isBeingDeleted {
		node.node = n.Ino | lockBitOf(n)
	}
	return rs.replyAlias(h, name, node, out)
}

// lookupChannel handles the LOOKUP of DIR/.lock@nl,feed=ID,dir=N or DIR/.lock@nl,member=ID.
func (rs *nameResolver) lookupChannel(h *fuse.InHeader, name string, a alias.Alias, out *fuse.EntryOut) fuse.Status {
	if alias.Resource(name) != lockName || rs.rules.hasDomains {
		return fuse.EINVAL
	}
	// The kernel lets a directory have only one name, so each spelling gets an inode of its own.
	return rs.replyAlias(h, name, aliasNode{Alias: a, target: aliasTarget{dir: h.NodeId, name: name}}, out)
}

// lookupRequests handles the LOOKUP of a name in that directory.
func (rs *nameResolver) lookupRequests(h *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	node, ok := rs.aliases.Get(h.NodeId)
	if !ok || !node.isDirectory() {
		return fuse.Status(syscall.ESTALE)
	}
	node.Kind = requestKinds[node.Kind]
	node.target.name = name
	return rs.replyAlias(h, name, node, out)
}

// lookupControl handles a LOOKUP of .lockfs or of a name below it.
func (rs *nameResolver) lookupControl(h *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	dir, err := rs.control.Lookup(rs.call(h, nil), h, name, out)
	if dir == 0 {
		return status(err, treeCall)
	}
	n := rs.host.View().Node(dir)
	if n == nil {
		return fuse.ENOENT
	}
	rs.attributes.fillEntry(out, dir|nodeid.LockFileBit, n)
	return fuse.OK
}

// replyStandIn replies to a LOOKUP with a new, uncached inode that has the attributes of n. It is
// used during rename(2), which the kernel would skip if both names resolved to the same inode.
func (rs *nameResolver) replyStandIn(n *state.Node, out *fuse.EntryOut) fuse.Status {
	counterBits := (rs.stagedCount.Add(1) << standInInoBits) & (standInBit - 1) // wraps below the flags
	out.NodeId = stagedBit | standInBit | counterBits | n.Ino
	out.Generation = 1
	rs.attributes.fillAttr(&out.Attr, n.Ino, n)
	return fuse.OK
}

// readlink returns the target of a symbolic link, for readlink(2) or for a path walk.
func (rs *nameResolver) readlink(h *fuse.InHeader) ([]byte, fuse.Status) {
	view := rs.host.View()
	n := view.Node(h.NodeId)
	if n == nil {
		n = rs.staleCalls.removedNode(h, h.NodeId)
	}
	switch {
	case n == nil:
		return nil, fuse.Status(syscall.ESTALE)
	case !n.Symlink:
		return nil, fuse.EINVAL
	case !rs.rules.hasLinks || view.LocksProtectNamesIn(n.Parent):
		return nil, status(state.IsSymlink, treeCall)
	}
	return n.Value, fuse.OK
}

// A host must not pass off its copy of the tree as the truth. The copy lags behind
// the leader's by a moment, and without a lease by any length of time.
//
//	                    with a lease                without one
//	a missing name      waits for the read index    EIO
//	a listing           this host's copy            EIO (see dirHandle.readDir)
//	an existing name    this host's copy            resolves, so that a request can wait
//	its attributes      this host's copy            see checkAttributeQuery

// catchUpForAbsence must be called before a LOOKUP says that a name is missing. The caller must then
// look for the name again.
//
// The kernel holds the directory's lock meanwhile, which can block other lookups. So the wait ends
// with the operation timeout, and also with the lease unless the caller is creating something.
func (rs *nameResolver) catchUpForAbsence(h *fuse.InHeader, name string) fuse.Status {
	hasLease := rs.host.CheckLease() == nil
	if rs.options.Linearizable || (rs.options.StaleReads && hasLease) {
		return fuse.OK // a linearizable mount has caught up already
	}

	rs.park(h)
	creation, isCreating := process.CreationOf(h.Pid)
	switch {
	case isCreating && rs.isDecidedByLog(h, name, creation):
		return fuse.OK
	case isCreating: // it would wait as long for its MKNOD, even without a lease
		return rs.freshness.awaitLatestState(h)
	}
	return status(rs.host.AwaitLinearizableInLease(rs.call(h, nil)), treeCall)
}

// isDecidedByLog reports whether the kernel will answer the absence of a name with a MKNOD or MKDIR.
// The program then learns nothing from the LOOKUP, and the log finds out whether the name exists, so
// a round trip is saved.
//
// The kernel does not say why it looks up a name. It may also be a missing directory on the way to
// the new file, or the caller may only be allowed to open a file that exists.
func (rs *nameResolver) isDecidedByLog(h *fuse.InHeader, name string, creation process.Creation) bool {
	view := rs.host.View()
	dir := view.Node(h.NodeId)
	if dir == nil || rs.options.Restrictions.ReadOnly || rs.nameRules.checkName(dir.Ino, name) != 0 {
		return false
	}
	path := filepath.Join(rs.kernel.MountPoint(), view.Path(dir.Ino), name)
	return creation.IsOf(path) && rs.permissions.MayMakeFilesIn(rs.call(h, nil), dir)
}
