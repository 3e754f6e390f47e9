package fs

import (
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// A file that never had a value gets none by `: >FILE`, so no commit tells watchers on other hosts of
// that close. Programs make markers in this way. So the close itself goes to the log, after the lock
// is released. Scripts also lock by `9>FILE`, again and again, so these closes are merged.

// emptyCloseInterval is the time after a change of a file in which the log gets no such close.
const emptyCloseInterval = time.Second

// announceEmptyClose tells the log of the close of a descriptor that has truncated a file without a
// value. It does not wait.
func (h *handle) announceEmptyClose() {
	f, v := h.fs, h.fs.host.View()
	n := v.Node(h.ino)
	if n == nil || n.Generation > 0 || n.IsUnlinked() || !v.HasSetAttrByWriter() {
		return
	}
	if isNew := n.Ctime == n.Mtime; !isNew && time.Since(time.Unix(0, n.Ctime)).Abs() < emptyCloseInterval {
		return
	}
	if _, isUnderWay := f.emptyCloses.LoadOrStore(n.Ino, nil); isUnderWay {
		return
	}
	c := &lockd.Call{}
	if !IsAlias(h.nodeID()) {
		c.Origin = f
	}
	f.background.Go(func() {
		defer f.emptyCloses.Delete(n.Ino)
		op := &statepb.SetAttr{Ino: n.Ino, ByWriter: true}
		if _, err := f.host.Execute(c, &statepb.Command{Op: &statepb.Command_SetAttr{SetAttr: op}}); err != nil {
			f.log.Debug("cannot tell watchers of a close", "ino", n.Ino, "err", err)
		}
	})
}
