package fs

import (
	"bytes"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/duration"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// userPrefix is the only supported namespace of extended attributes.
const userPrefix = "user."

// computedXattr is a read-only attribute with a fact about a resource. It is not listed, because
// mv, rsync -X and tar --xattrs try to set all listed attributes on the copy.
type computedXattr struct {
	name  string
	value func(f *FS, c *lockd.Call, n *state.Node) string
}

var computedXattrs = []computedXattr{
	{"generation", func(f *FS, _ *lockd.Call, n *state.Node) string {
		return strconv.FormatUint(f.host.View().Generation(n), 10)
	}},
	{"holders", func(f *FS, c *lockd.Call, n *state.Node) string {
		return strconv.Itoa(f.summarizeLocks(c, n.Ino).holders)
	}},
	{"mode", func(f *FS, c *lockd.Call, n *state.Node) string { return f.summarizeLocks(c, n.Ino).mode.String() }},
	{"obstacles", func(f *FS, _ *lockd.Call, n *state.Node) string { return f.describeBlockers(n) }},
	{"silent", func(f *FS, c *lockd.Call, n *state.Node) string {
		for _, session := range f.blockingSessions(n) {
			if f.host.IsUnresponsive(c, session) {
				return f.host.View().HostOf(session)
			}
		}
		return ""
	}},
	{"token", func(f *FS, c *lockd.Call, n *state.Node) string {
		return strconv.FormatUint(f.summarizeLocks(c, n.Ino).token, 10)
	}},
	{"valid", func(_ *FS, _ *lockd.Call, n *state.Node) string {
		if n.Invalid {
			return "0"
		}
		return "1"
	}},
	{"waiters", func(f *FS, c *lockd.Call, n *state.Node) string {
		return strconv.Itoa(f.summarizeLocks(c, n.Ino).waiters)
	}},
}

// maxBlockers bounds the result of blockingSessions.
const maxBlockers = 16

// describeBlockers returns a line for each thing that a request for EX would wait for, apart from
// processes: a lock delay, and the other hosts that have the resource or a directory above it.
func (f *FS) describeBlockers(n *state.Node) (text string) {
	v := f.host.View()
	if at := v.FindLockDelay(n.Ino, queue.EX); at != 0 {
		text = "lock-delay=1\n"
	}
	for _, session := range f.blockingSessions(n) {
		if host := v.HostOf(session); host != "" {
			text += "host=" + host + "\n"
		}
	}
	return text
}

// blockingSessions returns the other sessions whose host locks conflict with a request for EX.
func (f *FS) blockingSessions(n *state.Node) (sessions []uint64) {
	v := f.host.View()
	for mode := queue.EX; n != nil; n, mode = v.Node(n.Parent), mode.Intent() {
		for x := range v.HostLocks(n.Ino) {
			if v.HostOf(x.Session) != "" && x.Session != f.host.Session() && x.Mode != queue.None && !queue.Compatible(x.Mode, mode) {
				if sessions = append(sessions, x.Session); len(sessions) == maxBlockers {
					return sessions
				}
			}
		}
	}
	return sessions
}

// lockSummary describes the locks of a resource on all hosts.
type lockSummary struct {
	holders, waiters int
	mode             queue.Mode // the join of the granted modes
	// the highest token that this host knows. The true one may be higher, since grants from the
	// cache of another host are not in the log.
	token uint64
}

// summarizeLocks returns the summary for a resource. With many locks it may be a little old.
func (f *FS) summarizeLocks(c *lockd.Call, ino uint64) *lockSummary {
	if f.summaries.Get(ino) == nil && f.host.IsCrowded(ino) {
		c.ParkOnce()
		f.summaryMu.Lock()
		defer f.summaryMu.Unlock()
	}
	if s := f.summaries.Get(ino); s != nil {
		return s
	}
	s, began := new(lockSummary), time.Now()
	f.host.EachLockMode(ino, func(mode, wanted queue.Mode, token uint64) {
		if mode != queue.None {
			s.holders++
		}
		if wanted != queue.None {
			s.waiters++
		}
		s.mode, s.token = queue.Join(s.mode, mode), max(s.token, token)
	})
	if s.holders+s.waiters >= lockd.CrowdSize {
		f.summaries.Keep(ino, s, began)
	}
	return s
}

// xattrNode returns the node whose extended attributes a request means: for an alias those of its
// file. It returns nil if there is none.
func (f *FS) xattrNode(h *fuse.InHeader) *state.Node {
	node := h.NodeId
	if nodeid.IsAlias(node) {
		a, ok := f.aliases.Get(node)
		if !ok {
			return nil
		}
		node = a.node
	}
	if n := f.node(node); n != nil {
		return n
	}
	return f.removedNode(h, nodeid.Resource(node))
}

// hasXattrPermission reports whether the caller has rights on the node of a request for an extended
// attribute. The kernel has checked them, except for an alias: its permission bits say who may open
// it, and nothing else.
func (f *FS) hasXattrPermission(h *fuse.InHeader, n *state.Node, need permission.Set) bool {
	if !nodeid.IsAlias(h.NodeId) {
		return true
	}
	a, ok := f.aliases.Get(h.NodeId)
	return ok && f.permissions.OnFile(f.call(h, nil), n, a.KernelCheckedPermissions()).Includes(need)
}

// GetXAttr reads an attribute. For other namespaces it returns EOPNOTSUPP: after that ls(1) asks
// for access control lists and security labels only once, not for every file.
func (f *FS) GetXAttr(_ <-chan struct{}, h *fuse.InHeader, name string, dest []byte) (uint32, fuse.Status) {
	if !strings.HasPrefix(name, userPrefix) {
		return 0, fuse.Status(syscall.EOPNOTSUPP)
	}
	if nodeid.IsControl(h.NodeId) {
		return 0, fuse.ENOATTR
	}
	if st := f.awaitIfLinearizable(h); st != fuse.OK {
		return 0, st
	}
	n := f.xattrNode(h)
	if n == nil {
		return 0, fuse.Status(syscall.ESTALE)
	}
	if name == fencingXattr {
		return replyXattr(dest, f.describeFencing(f.call(h, nil), n.Ino))
	}
	if short, ok := strings.CutPrefix(name, state.XattrPrefix); ok {
		for _, x := range computedXattrs {
			if x.name == short {
				if f.host.CheckLease() != nil {
					return 0, fuse.EIO // the fact may be out of date
				}
				return replyXattr(dest, []byte(x.value(f, f.call(h, nil), n)))
			}
		}
	}
	if !f.hasXattrPermission(h, n, permission.Read) {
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

// ListXAttr lists the attributes that programs have set.
func (f *FS) ListXAttr(_ <-chan struct{}, h *fuse.InHeader, dest []byte) (uint32, fuse.Status) {
	if nodeid.IsControl(h.NodeId) {
		return 0, fuse.OK
	}
	if st := f.awaitIfLinearizable(h); st != fuse.OK {
		return 0, st
	}
	n := f.xattrNode(h)
	if n == nil {
		return 0, fuse.Status(syscall.ESTALE)
	}
	var list []byte
	for _, x := range n.Xattrs {
		list = append(append(list, x.Name...), 0)
	}
	return replyXattr(dest, list)
}

// checkXattr returns the error if the caller may not set or remove an attribute. The caller may
// write to the file.
func checkXattr(h *fuse.InHeader, n *state.Node, name string) syscall.Errno {
	if !strings.HasPrefix(name, userPrefix) {
		return syscall.EOPNOTSUPP
	}
	if !strings.HasPrefix(name, state.XattrPrefix) {
		return 0
	}
	if rule, ok := state.FindXattrRule(name); ok && (h.Uid == 0 || h.Uid == n.UID && !rule.IsRootOnly) {
		return 0
	}
	return syscall.EPERM
}

// SetXAttr sets an attribute.
func (f *FS) SetXAttr(_ <-chan struct{}, in *fuse.SetXAttrIn, name string, data []byte) fuse.Status {
	if strings.HasPrefix(name, state.XattrPrefix) {
		data = bytes.TrimSpace(data) // a value from echo(1) or a file ends in a newline
	}
	switch {
	case name == state.XattrLockDelay:
		data = secondsOf(data)
	case name != state.XattrFence && !f.host.View().LevelPermitsXattr(name):
		// Host.ChangeFence checks the level itself
		return status(lockd.ErrFormatLevel, treeCall)
	}
	return f.changeXattr(&in.InHeader, name, func(ino uint64) *statepb.Command {
		return &statepb.Command{Op: &statepb.Command_SetXattr{SetXattr: &statepb.SetXattr{
			Ino: ino, Name: []byte(name), Value: append([]byte(nil), data...),
			Create: in.Flags&xattrCreate != 0, Replace: in.Flags&xattrReplace != 0,
		}}}
	})
}

// secondsOf returns a time as the state has it, a number of seconds. People also write it as a flag
// has it: 5s, 1m. Anything else stays as it is, and the state refuses it.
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

// RemoveXAttr removes an attribute.
func (f *FS) RemoveXAttr(_ <-chan struct{}, h *fuse.InHeader, name string) fuse.Status {
	return f.changeXattr(h, name, func(ino uint64) *statepb.Command {
		return &statepb.Command{Op: &statepb.Command_RemoveXattr{RemoveXattr: &statepb.RemoveXattr{Ino: ino, Name: []byte(name)}}}
	})
}

func (f *FS) changeXattr(h *fuse.InHeader, name string, command func(ino uint64) *statepb.Command) fuse.Status {
	if nodeid.IsControl(h.NodeId) {
		return fuse.EPERM
	}
	n := f.xattrNode(h)
	if n == nil {
		return fuse.Status(syscall.ESTALE)
	}
	if !f.hasXattrPermission(h, n, permission.Write) {
		return fuse.EACCES
	}
	if errno := checkXattr(h, n, name); errno != 0 {
		return fuse.Status(errno)
	}
	c := f.call(h, nil)
	if nodeid.IsLockFile(h.NodeId) {
		// the attributes of the directory change too, and the kernel does not know that
		c.Origin = nil
	}
	err := f.retryWithRetention(c, n.Ino, func() error {
		if name == state.XattrFence {
			return f.changeFence(c, n.Ino, command(n.Ino))
		}
		_, err := f.host.Execute(c, command(n.Ino))
		return err
	})
	return status(err, treeCall)
}
