package fs

import (
	"syscall"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// ioctlTerms serves holds and keyed locks: see ioc.Terms.
func (h *handle) ioctlTerms(c *lockd.Call, payload, reply []byte) syscall.Errno {
	t, err := ioc.DecodeTerms(payload)
	if err != nil {
		return syscall.EINVAL
	}
	if t.Op != ioc.CheckKey {
		if errno := h.lockTurn.Enter(c, false); errno != 0 {
			return errno
		}
		defer h.lockTurn.Leave()
		err = h.changeTerms(c, t)
	}
	if err == nil && (t.Op == ioc.CheckKey || t.Op == ioc.Reclaim) {
		err = h.checkKey(c, &t)
	}
	t.Encode(reply)
	return errno(err, forLock)
}

// changeTerms carries out the operations that change something. The caller has the handle's
// lockTurn. Only SetTerms checks permissions. The others act on a lock that the same user has got.
func (h *handle) changeTerms(c *lockd.Call, t ioc.Terms) error {
	host, terms := h.fs.host, &statepb.Terms{Time: int64(t.Time), Note: []byte(t.Note), Key: t.Key}
	if h.fs.options.Restrictions.ReadOnly {
		return syscall.EROFS
	}
	switch t.Op {
	case ioc.SetTerms:
		if h.lock.Mode() == queue.None && !h.isLost(0) {
			return syscall.EINVAL
		}
		if err := h.checkRequest(h.lock.Mode(), ioc.Persistent); err != nil {
			return err
		}
		return host.SetTerms(c, &h.lock, terms)
	case ioc.Reclaim:
		if h.lock.Mode() != queue.None || h.hasOwnMode() {
			return syscall.EINVAL
		}
		if err := host.Reclaim(c, &h.lock, lockd.Request{Ino: h.ino, Flags: toQueueFlags(t.Flags)}, t.Key); err != nil {
			return err
		}
		h.setOwnMode(true)
		h.noteGrant()
		return nil
	case ioc.ReleaseKey:
		return host.ReleaseKey(c, &h.lock, h.ino, t.Key)
	case ioc.ChangeHold:
		return host.ChangeHold(c, h.ino, queue.Mode(t.Mode), terms)
	}
	return host.ReleaseHold(c, h.ino)
}

// checkKey fills in the status of a keyed lock.
func (h *handle) checkKey(c *lockd.Call, t *ioc.Terms) error {
	s, err := h.fs.host.CheckKey(c, &h.lock, h.ino, t.Key)
	t.Status, t.Left, t.SessionTTL = 0, 0, h.fs.host.SessionTTL()
	switch {
	case s.IsRevoked:
		t.Status, t.Note = ioc.KeyRevoked, s.Revocation
	case s.IsOrphan:
		t.Status = ioc.KeyOrphaned
	case s.LeaseLeft > 0:
		t.Status, t.Left = ioc.KeyHeld, s.LeaseLeft
	}
	return err
}
