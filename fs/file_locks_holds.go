package fs

import (
	"syscall"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// ioctlHoldOptions handles the ioctl for holds and keyed locks. See ioc.Terms.
func (fl *fileLocks) ioctlHoldOptions(c *lockd.Call, h *handle, payload, reply []byte) syscall.Errno {
	t, err := ioc.DecodeTerms(payload)
	if err != nil {
		return syscall.EINVAL
	}
	if t.Op == ioc.CheckKey {
		return errno(fl.checkKey(c, h, t, reply), lockCall)
	}

	if errno := h.lockTurnstile.Enter(c, false); errno != 0 {
		return errno
	}
	defer h.lockTurnstile.Leave()
	t.Encode(reply)
	switch t.Op {
	case ioc.SetTerms:
		return errno(fl.setHoldOptions(c, h, t), lockCall)
	case ioc.Reclaim, ioc.ReclaimLocalHold:
		return errno(fl.reclaim(c, h, t), lockCall)
	}
	return syscall.EINVAL
}

func (fl *fileLocks) setHoldOptions(c *lockd.Call, h *handle, t ioc.Terms) error {
	if h.lock.Mode() == queue.None && !h.isLost(0) {
		return syscall.EINVAL
	}
	if err := fl.checkRequest(h, h.lock.Mode(), ioc.Persistent); err != nil {
		return err
	}
	return fl.host.SetHoldOptions(c, &h.lock, &statepb.Terms{Time: int64(t.Time), Note: []byte(t.Note), Key: t.Key})
}

// reclaim attaches an existing hold or keyed lock to the handle. It checks no file permissions,
// because users can reclaim only their own locks.
func (fl *fileLocks) reclaim(c *lockd.Call, h *handle, t ioc.Terms) (err error) {
	switch {
	case fl.options.Restrictions.ReadOnly:
		return syscall.EROFS
	case h.lock.Mode() != queue.None || h.hasOwnMode():
		return syscall.EINVAL
	case t.Key != 0:
		var p *state.PersistentLock
		if p, _, err = fl.host.CheckKey(c, h.ino, t.Key); err == nil {
			err = fl.host.Reclaim(c, &h.lock, p, toQueueFlags(t.Flags))
		}
	default:
		err = fl.host.ReclaimHold(c, &h.lock, lockd.HoldClaim{
			Ino: h.ino, Label: state.ParseHoldLabel(t.Note), AllowsAnyHost: t.Op == ioc.Reclaim, Flags: toQueueFlags(t.Flags),
		})
	}

	if err != nil {
		return err
	}
	h.setOwnMode(true)
	h.noteGrant()
	return nil
}

func (fl *fileLocks) checkKey(c *lockd.Call, h *handle, t ioc.Terms, reply []byte) error {
	p, left, err := fl.host.CheckKey(c, h.ino, t.Key)
	if err != nil {
		return err
	}
	t.Status = 0
	t.Note = p.Options.Note
	t.Left = left
	t.SessionTTL = fl.host.SessionTTL()
	if p.IsOrphan() {
		t.Status |= ioc.KeyOrphaned
	}
	if p.Options.IsRevoked {
		t.Status |= ioc.KeyRevoked
	}
	t.Encode(reply)
	return nil
}
