package fs

import (
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/dlmfs"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
)

// dlmfsView says which names a mount shows in the dlmfs view, where each host has its own set of
// names. See dlmfs.Names.
type dlmfsView struct {
	*core
}

// acquireName handles a lookup in the dlmfs view, where each host lists only the names that its own
// programs have used. It adds the name to this host's list, if the program has permission. It
// returns false if the name has been removed on this host.
//
// A lookup by the daemon itself never adds a name, because it only serves to report a remote change
// to the kernel.
func (dv *dlmfsView) acquireName(h *fuse.InHeader, parent uint64, name string) bool {
	view := dv.host.View()
	n := view.Lookup(parent, name)
	if n == nil || !dlmfs.IsInDomain(view, n) {
		return true // there is no such name to acquire
	}
	c := dv.call(h, nil)
	if dv.isOwnThread(h.Pid) || !dv.mayKeepName(c, n) {
		return !dv.hostMounts.dlmfsNames.IsRemoved(n.Ino)
	}
	return dv.hostMounts.dlmfsNames.Acquire(c, n.Ino, false)
}

// mayKeepName reports whether the caller may claim n's name, so that this host lists the name in
// the dlmfs view. A claim is an NL lock that outlives the process. Like a persistent lock, it
// therefore requires write permission and a writable mount.
func (dv *dlmfsView) mayKeepName(c *lockd.Call, n *state.Node) bool {
	v := dv.permissions.VisibilityOf(c)
	return !dv.options.Restrictions.ReadOnly && v.CanStat(n.Ino) && v.User.OnNode(n).Includes(permission.Write)
}

// mayAcquireName reports whether looking up n could add it to this host's directory listings in the
// dlmfs view (see acquireName). Such a lookup must reach the daemon, so the kernel must not serve
// it from the cache.
func (dv *dlmfsView) mayAcquireName(view *state.View, n *state.Node) bool {
	if !dv.rules.hasDomains || dv.options.Restrictions.ReadOnly {
		return false
	}
	return dlmfs.IsInDomain(view, n) && !dv.hostMounts.dlmfsNames.Has(n.Ino)
}

// isListed reports whether a node appears in directory listings. The dlmfs view lists a name only
// after a program on this host has created it or looked it up.
func (dv *dlmfsView) isListed(ino uint64) bool {
	return !dv.rules.hasDomains || dv.hostMounts.dlmfsNames.Has(ino)
}

// generation returns the inode generation number to report to the kernel. It is unrelated to the
// generation of a value.
func (dv *dlmfsView) generation(node uint64) uint64 {
	if !dv.rules.hasDomains || nodeid.IsAlias(node) {
		return 1
	}
	return dv.hostMounts.dlmfsNames.Generation(nodeid.Resource(node))
}

// nodeOfOtherHosts returns the named node if it exists in the tree but is not among the names that
// this host shows in the dlmfs view. Otherwise it returns nil.
func (dv *dlmfsView) nodeOfOtherHosts(parent uint64, name string) *state.Node {
	n := dv.host.View().Lookup(parent, name)
	if n == nil || dv.hostMounts.dlmfsNames.Has(n.Ino) {
		return nil
	}
	return n
}

// hasNamesIn reports whether the dlmfs view on this host lists any files in a domain (a top-level
// directory). Files that only other hosts have used are not listed.
func (dv *dlmfsView) hasNamesIn(domain uint64) bool {
	for n := range dv.host.View().ReadDir(domain, "") {
		if dv.hostMounts.dlmfsNames.Has(n.Ino) {
			return true
		}
	}
	return false
}

// expireAtOtherMounts invalidates the kernel's cached entry for a name on the host's other dlmfs
// mounts.
func (dv *dlmfsView) expireAtOtherMounts(parent uint64, name string) {
	for _, g := range dv.hostMounts.cores() {
		if g != dv.core && g.rules.hasDomains {
			g.expireName(parent, name)
		}
	}
}

func (dv *dlmfsView) exportTo(h *Handover) {
	if !dv.rules.hasDomains {
		return
	}
	for _, x := range dv.hostMounts.dlmfsNames.Export() {
		h.DlmfsNames = append(h.DlmfsNames, DlmfsNameHandover(x))
	}
}

func (dv *dlmfsView) importFrom(h *Handover) {
	for _, x := range h.DlmfsNames {
		dv.hostMounts.dlmfsNames.Restore(dlmfs.NameHandover(x))
	}
}
