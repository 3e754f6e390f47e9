// This file describes locks and processes for notices, reports and listings.

package lockd

import (
	"cmp"
	"time"

	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

func (c *core) persistentInfo(p *state.PersistentLock) LockInfo {
	info := LockInfo{
		Ino: p.Ino, Host: p.Host, Mode: p.Mode, Flags: queue.Persistent, PID: p.PID, Tgid: p.PID, UID: p.UID, Comm: p.Comm,
		Since: time.Unix(0, p.Since), Token: p.Token, record: p,
		isCurrent: func() bool { return c.View().PersistentLock(p.PersistentKey) == p },
	}
	if p.IsOrphan() {
		info.orphanID = p.ID
	}
	return info
}

// lockNotice returns a notice about l, with By set to the lock's process. For a blocking notice,
// the caller replaces By with the blocked requester.
func (c *core) lockNotice(kind notice.Kind, l *Lock) notice.Notice {
	return notice.Notice{
		Kind: kind, Time: c.wallTime(), Ino: l.entry.Ino, Mode: l.entry.Mode, Token: l.entry.Token,
		By:   c.identityOf(l),
		Path: c.View().Path(l.entry.Ino),
	}
}

// identityOf identifies the process that requested a local lock.
func (c *core) identityOf(l *Lock) notice.ProcessIdentity {
	return notice.ProcessIdentity{Host: c.cfg.Name, PID: cmp.Or(l.tgid, l.entry.PID), Unseen: l.pseudoPID()}
}

// dirsAbove returns a node's ancestors, nearest first.
func dirsAbove(v *state.View, ino uint64) []*state.Node {
	n := v.Node(ino)
	if n == nil {
		return nil
	}
	return dirsFrom(v, n.Parent)
}

// dirsFrom returns dir and its ancestors, nearest first.
func dirsFrom(v *state.View, dir uint64) (dirs []*state.Node) {
	for d := v.Node(dir); d != nil; d = v.Node(d.Parent) {
		dirs = append(dirs, d)
	}
	return dirs
}

// newProcessLookup returns a function that calls Processes.ReadInfo and caches the results. The
// function returns the zero Info for thread 0 and for threads that have exited.
func (c *core) newProcessLookup() func(tid uint32) process.Info {
	seen := make(map[uint32]process.Info)
	return func(tid uint32) process.Info {
		p, ok := seen[tid]
		if !ok && tid != 0 {
			p, _ = c.processes().ReadInfo(tid)
			seen[tid] = p
		}
		return p
	}
}
