package fs

import (
	"syscall"

	"github.com/lockfs/lockfs/fs/internal/sequencer"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
)

// sequencer returns the sequencer of the handle's lock.
func (h *handle) sequencer() (sequencer.Sequencer, syscall.Errno) {
	switch mode := h.lock.Mode(); {
	case h.fs.host.CheckLock(&h.lock) != nil:
		return sequencer.Sequencer{}, syscall.EIO
	case mode == queue.None:
		return sequencer.Sequencer{}, syscall.EINVAL
	default:
		return sequencer.Sequencer{Mode: mode, Token: h.lock.Token(), Path: h.fs.host.View().Path(h.ino)}, 0
	}
}

// checkSequencer reports whether the lock that a sequencer names is still held with that token. newest is the highest token of the
// resource that this host knows. The error is EACCES if the caller could not stat(2) the path.
func (f *FS) checkSequencer(c *lockd.Call, s sequencer.Sequencer) (held bool, newest uint64, err error) {
	if _, err := f.host.Barrier(c); err != nil {
		return false, 0, err
	}
	n, isHidden := f.rights.VisibilityOf(c).Resolve(s.Path)
	switch {
	case isHidden:
		return false, 0, syscall.EACCES
	case n == nil:
		return false, 0, nil
	}
	held, err = f.host.ConfirmLock(c, lockd.HeldLock{Ino: n.Ino, Mode: s.Mode, Token: s.Token})
	return held, f.newestToken(n.Ino), err
}
