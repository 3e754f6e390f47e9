// Persistent locks and orphan locks in listings, from their records in the state.

package lockd

import (
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// IsOrphan reports whether the lock has outlived its process. Since is then the time at which it was left.
func (l *LockInfo) IsOrphan() bool { return l.orphanID != 0 }

// withPersistentLocks adds to the locks of a resource its orphan locks, and the persistent locks that are missing because they are not
// reported yet or are about to be left. So a lock is in every listing from its grant to its end.
func (h *Host) withPersistentLocks(infos []LockInfo, ino uint64) []LockInfo {
	listed := len(infos)
	for p := range h.View().PersistentLocks(ino) {
		isSame := func(l LockInfo) bool {
			return l.Mode != queue.None && l.Host == p.Host && (l.Tgid == p.PID || l.Token == p.Token)
		}
		if !p.IsOrphan() && slices.ContainsFunc(infos[:listed], isSame) {
			continue
		}
		info := LockInfo{
			Ino: ino, Host: p.Host, Mode: p.Mode, Flags: queue.Persistent, PID: p.PID, Tgid: p.PID, UID: p.UID, Comm: p.Comm,
			Since: time.Unix(0, p.Since), Token: p.Token,
			isCurrent: func() bool { return h.View().PersistentLock(p.PersistentKey) == p },
		}
		if p.IsOrphan() {
			info.orphanID = p.ID
		}
		infos = append(infos, info)
	}
	return infos
}

// orphanBlockers names the processes that left the orphan locks which block a wait.
func orphanBlockers(v *state.View, w *state.Report) (list []Party) {
	needed := w.Mode
	if w.WaitsAt != w.Ino {
		needed = needed.Intent()
	}
	if queue.Compatible(v.HostLock(w.WaitsAt, state.OrphanHolder), needed) {
		return nil
	}
	for p := range v.AllPersistentLocks() {
		if !p.IsOrphan() || queue.Compatible(p.ModeAt(w.WaitsAt), needed) || !slices.Contains(v.Ancestors(nil, p.Ino), w.WaitsAt) {
			continue
		}
		if list = append(list, Party{Host: p.Host, PID: p.PID, Comm: p.Comm}); len(list) == maxBlockers {
			break
		}
	}
	return list
}
