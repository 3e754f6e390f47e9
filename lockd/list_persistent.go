// Persistent locks and orphan locks in listings, from their records in the state.

package lockd

import (
	"time"

	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// IsOrphan reports whether the lock has outlived its process. Since is then the time at which it
// was left.
func (l *LockInfo) IsOrphan() bool { return l.orphanID != 0 }

// withPersistentLocks adds to the locks of a resource its orphan locks, and the persistent locks
// that are missing because they are not reported yet or are about to be left. So a lock is in every
// listing from its grant to its end.
func (h *Host) withPersistentLocks(infos []LockInfo, ino uint64) []LockInfo {
	listed, isFirst := make(map[holderKey]bool), true // a small map needs no allocation
	for p := range h.View().PersistentLocks(ino) {
		if isFirst {
			addHolderKeys(listed, infos)
			isFirst = false
		}
		if !p.IsOrphan() && (listed[holderKey{host: p.Host, pid: p.PID}] || listed[holderKey{host: p.Host, token: p.Token, isToken: true}]) {
			continue
		}
		infos = append(infos, h.persistentInfo(p))
	}
	return infos
}

func (h *Host) persistentInfo(p *state.PersistentLock) LockInfo {
	info := LockInfo{
		Ino: p.Ino, Host: p.Host, Mode: p.Mode, Flags: queue.Persistent, PID: p.PID, Tgid: p.PID, UID: p.UID, Comm: p.Comm,
		Since: time.Unix(0, p.Since), Token: p.Token,
		isCurrent: func() bool { return h.View().PersistentLock(p.PersistentKey) == p },
	}
	if p.IsOrphan() {
		info.orphanID = p.ID
	}
	return info
}

// holderKey identifies the holder of a lock by its process or by its token.
type holderKey struct {
	host    string
	pid     uint32
	token   uint64
	isToken bool
}

// addHolderKeys adds both keys of each held lock to a set.
func addHolderKeys(keys map[holderKey]bool, infos []LockInfo) {
	for i := range infos {
		if l := &infos[i]; l.Mode != queue.None {
			keys[holderKey{host: l.Host, pid: l.Tgid}], keys[holderKey{host: l.Host, token: l.Token, isToken: true}] = true, true
		}
	}
}

// orphanBlockers names the processes that left the orphan locks which block a wait.
func orphanBlockers(v *state.View, w *state.Report) (list []notice.Party) {
	needed := w.Mode
	if w.WaitsAt != w.Ino {
		needed = needed.Intent()
	}
	for p := range v.BlockingOrphanLocks(w.WaitsAt, needed) {
		if list = append(list, notice.Party{Host: p.Host, PID: p.PID, Comm: p.Comm}); len(list) == maxBlockers {
			break
		}
	}
	return list
}
