package fs

import (
	"bytes"
	"errors"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/duration"
	"github.com/lockfs/lockfs/fs/internal/controldir"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/scratch"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// xattrs serves extended attributes, including those that configure a directory.
type xattrs struct {
	*core
	freshness  *freshness
	inspector  *lockInspector
	staleCalls *staleCalls
	unlinked   *unlinkedFiles
}

// fencingXattr is a read-only extended attribute, like those in computedXattrs, except that its
// value depends on the caller.
const fencingXattr = state.XattrPrefix + "fencing"

// userPrefix is the only supported namespace of extended attributes.
const userPrefix = "user."

// computedXattr is a read-only extended attribute that reports a property of a resource.
// listxattr(2) omits these attributes, because mv, rsync -X and tar --xattrs would try to set them
// on the copy.
type computedXattr struct {
	name  string
	value func(li *lockInspector, c *lockd.Call, n *state.Node) string
}

var computedXattrs = []computedXattr{
	{"generation", func(li *lockInspector, _ *lockd.Call, n *state.Node) string {
		return strconv.FormatUint(li.host.View().Generation(n), 10)
	}},
	{"highest-slot", func(li *lockInspector, _ *lockd.Call, n *state.Node) string { return li.highestSlot(n) }},
	{"holders", func(li *lockInspector, c *lockd.Call, n *state.Node) string {
		li.host.AskForHolders(c, n.Ino)
		return strconv.Itoa(li.summarizeLocks(c, n.Ino).holders)
	}},
	{"mode", func(li *lockInspector, c *lockd.Call, n *state.Node) string {
		li.host.AskForHolders(c, n.Ino)
		return li.summarizeLocks(c, n.Ino).mode.String()
	}},
	{"obstacles", func(li *lockInspector, _ *lockd.Call, n *state.Node) string { return li.describeBlockers(n) }},
	{"restored", func(li *lockInspector, _ *lockd.Call, _ *state.Node) string { // for containers that cannot see the root
		text, _ := li.host.View().Node(state.Root).Xattr(state.XattrRestored)
		return string(text)
	}},
	{"silent", (*lockInspector).findSilentBlocker},
	{"silent-waiter", (*lockInspector).findSilentWaiter},
	{"token", func(li *lockInspector, c *lockd.Call, n *state.Node) string {
		return strconv.FormatUint(li.summarizeLocks(c, n.Ino).token, 10)
	}},
	{"valid", func(_ *lockInspector, _ *lockd.Call, n *state.Node) string {
		if n.Invalid {
			return "0"
		}
		return "1"
	}},
	{"victims", (*lockInspector).describeVictims},
	{"waiters", func(li *lockInspector, c *lockd.Call, n *state.Node) string {
		return strconv.Itoa(li.summarizeLocks(c, n.Ino).waiters)
	}},
}

// nodeOf returns the node whose extended attributes a request refers to, or nil if there is
// none. For an alias, that is the underlying file.
func (xa *xattrs) nodeOf(h *fuse.InHeader) *state.Node {
	node := h.NodeId
	if nodeid.IsAlias(node) {
		a, ok := xa.aliases.Get(node)
		if !ok {
			return nil
		}
		node = a.node
	}
	if n := xa.node(node); n != nil {
		return n
	}
	return xa.staleCalls.removedNode(h, nodeid.Resource(node))
}

// hasPermission reports whether the caller has the permissions needed to access an extended
// attribute of n. The kernel has normally checked them already. The exception is a request through
// an alias, because an alias's permission bits only say who may open it.
func (xa *xattrs) hasPermission(h *fuse.InHeader, n *state.Node, need permission.Set) bool {
	if !nodeid.IsAlias(h.NodeId) {
		return true
	}
	a, ok := xa.aliases.Get(h.NodeId)
	return ok && xa.permissions.OnFile(xa.call(h, nil), n, a.KernelCheckedPermissions()).Includes(need)
}

// get reads an extended attribute. It returns EOPNOTSUPP for namespaces other than user, which
// makes ls(1) ask for ACLs and security labels only once instead of for every file.
func (xa *xattrs) get(cancel <-chan struct{}, h *fuse.InHeader, name string, dest []byte) (uint32, fuse.Status) {
	if !strings.HasPrefix(name, userPrefix) {
		return 0, fuse.Status(syscall.EOPNOTSUPP)
	}
	if nodeid.IsControl(h.NodeId) {
		return 0, fuse.ENOATTR
	}
	if st := xa.freshness.awaitIfLinearizable(h); st != fuse.OK {
		return 0, st
	}
	switch name {
	case state.XattrPrefix + "valid": // a mark may still be on its way; see startMark
		xa.await(h, nil, xa.hostMounts.pendingOps.DoneOf(xa.inoOf(h.NodeId)))
	case state.XattrPrefix + "mode":
		if st := xa.awaitClosedLocks(h, cancel, xa.inoOf(h.NodeId)); st != fuse.OK {
			return 0, st
		}
	}
	n := xa.nodeOf(h)
	if n == nil {
		return 0, fuse.Status(syscall.ESTALE)
	}

	if name == fencingXattr {
		return replyXattr(dest, xa.inspector.describeFencing(xa.call(h, nil), n.Ino))
	}
	if short, ok := strings.CutPrefix(name, state.XattrPrefix); ok {
		for _, x := range computedXattrs {
			if x.name == short {
				if xa.host.CheckLease() != nil {
					return 0, fuse.EIO // our state may be out of date
				}
				return replyXattr(dest, []byte(x.value(xa.inspector, xa.call(h, nil), n)))
			}
		}
	}

	if !xa.hasPermission(h, n, permission.Read) || controldir.IsHiddenOutput(n, name, h.Uid) {
		return 0, fuse.EACCES
	}
	v, ok := n.Xattr(name)
	if !ok {
		return 0, fuse.ENOATTR
	}
	return replyXattr(dest, v)
}

// replyXattr copies a value to dest, or returns its length with ERANGE if dest is too short.
func replyXattr(dest, value []byte) (uint32, fuse.Status) {
	if len(dest) < len(value) {
		return uint32(len(value)), fuse.ERANGE
	}
	return uint32(copy(dest, value)), fuse.OK
}

// list lists the extended attributes that programs have set. Computed ones are omitted, and so
// are the daemon's records of former slots, a restore, a scratch file and a maintenance, for which a
// copy has no use. It also omits a job's output that the caller may not read, so that a copy does
// not fail.
func (xa *xattrs) list(h *fuse.InHeader, dest []byte) (uint32, fuse.Status) {
	if isStandIn(h.NodeId) {
		return 0, xa.freshness.refuseStandIn(h)
	}
	if nodeid.IsControl(h.NodeId) {
		return 0, fuse.OK
	}
	if st := xa.freshness.awaitIfLinearizable(h); st != fuse.OK {
		return 0, st
	}
	n := xa.nodeOf(h)
	if n == nil {
		return 0, fuse.Status(syscall.ESTALE)
	}
	var list []byte
	for _, x := range n.Xattrs {
		isDaemonsRecord := x.Name == controldir.FormerSlotsXattr || x.Name == state.XattrRestored || x.Name == scratch.Xattr ||
			x.Name == lockd.MaintenanceStartXattr
		if !isDaemonsRecord && !controldir.IsHiddenOutput(n, x.Name, h.Uid) {
			list = append(append(list, x.Name...), 0)
		}
	}
	return replyXattr(dest, list)
}

// checkXattr returns an error if the request may not set or remove the named attribute. It assumes
// that write permission on the file has already been checked.
func checkXattr(h *fuse.InHeader, n *state.Node, name string) syscall.Errno {
	if !strings.HasPrefix(name, userPrefix) {
		return syscall.EOPNOTSUPP
	}
	if name == scratch.Xattr && h.Uid != 0 {
		return syscall.EPERM
	}
	if !strings.HasPrefix(name, state.XattrPrefix) {
		return 0
	}
	rule, ok := state.FindXattrRule(name)
	if !ok {
		return syscall.EPERM
	}
	if h.Uid == 0 || (h.Uid == n.UID && !rule.IsRootOnly) {
		return 0
	}
	return syscall.EPERM
}

// set sets an extended attribute.
func (xa *xattrs) set(in *fuse.SetXAttrIn, name string, data []byte) fuse.Status {
	if strings.HasPrefix(name, state.XattrPrefix) {
		data = bytes.TrimSpace(data) // a value from echo(1) or a file ends in a newline
	}
	data = controldir.StampOutput(name, data, in.Uid)
	if name == state.XattrLockDelay {
		data = secondsOf(data)
	}
	if !xa.host.View().LevelPermitsXattr(name, data) {
		return status(lockd.ErrFormatLevel, treeCall)
	}
	return xa.change(&in.InHeader, name, func(ino uint64) *statepb.Command {
		return &statepb.Command{Op: &statepb.Command_SetXattr{SetXattr: &statepb.SetXattr{
			Ino: ino, Name: []byte(name), Value: append([]byte(nil), data...),
			Create: in.Flags&xattrCreate != 0, Replace: in.Flags&xattrReplace != 0,
		}}}
	})
}

// secondsOf converts a duration such as "5s" or "1m" to the plain number of seconds that the state
// stores. Any other text is returned unchanged, for the state to accept or reject.
func secondsOf(text []byte) []byte {
	d, err := duration.Parse(string(text))
	if err != nil || d%time.Second != 0 {
		return text
	}
	return strconv.AppendInt(nil, int64(d/time.Second), 10)
}

// Flags of setxattr(2).
const (
	xattrCreate  = 1
	xattrReplace = 2
)

// remove removes an extended attribute.
func (xa *xattrs) remove(h *fuse.InHeader, name string) fuse.Status {
	return xa.change(h, name, func(ino uint64) *statepb.Command {
		return &statepb.Command{Op: &statepb.Command_RemoveXattr{RemoveXattr: &statepb.RemoveXattr{Ino: ino, Name: []byte(name)}}}
	})
}

func (xa *xattrs) change(h *fuse.InHeader, name string, command func(ino uint64) *statepb.Command) fuse.Status {
	if nodeid.IsControl(h.NodeId) {
		return fuse.EPERM
	}
	n := xa.nodeOf(h)
	if n == nil {
		return fuse.Status(syscall.ESTALE)
	}
	if !xa.hasPermission(h, n, permission.Write) {
		return fuse.EACCES
	}
	if errno := checkXattr(h, n, name); errno != 0 {
		return fuse.Status(errno)
	}

	c := xa.call(h, nil)
	if nodeid.IsLockFile(h.NodeId) {
		// This also changes the directory's own attributes, which the kernel doesn't know. Clearing
		// the origin makes this mount receive an invalidation like every other mount.
		c.Origin = nil
	}
	err := xa.unlinked.retryWithRetention(c, n.Ino, func() error {
		if name == state.XattrFence {
			return xa.changeFence(c, n.Ino, command(n.Ino))
		}
		if name == state.XattrSlots {
			return xa.changeSlotCount(c, n.Ino, command(n.Ino))
		}
		if name == state.XattrMaintenance {
			return xa.changeMaintenance(c, n.Ino, command(n.Ino))
		}
		_, err := xa.host.Execute(c, command(n.Ino))
		return err
	})
	return status(err, treeCall)
}

// changeFence sets or removes a fence. A file can appear busy because another mount has not yet
// handled the RELEASE for a closed descriptor. In that case, changeFence waits for the other mounts
// and retries. This mount needs no such wait, because it handles closes in order.
func (xa *xattrs) changeFence(c *lockd.Call, ino uint64, command *statepb.Command) error {
	err := xa.host.ChangeFence(c, ino, command)
	if errors.Is(err, lockd.ErrBusy) && xa.freshness.awaitOtherMounts(c, ino) {
		return xa.host.ChangeFence(c, ino, command)
	}
	return err
}
