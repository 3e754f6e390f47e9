// What a mount adds to the rules of fenced locks, which package lockd has.

package fs

import (
	"errors"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// fencingXattr is a read-only attribute like those of computedXattrs. Its value depends on the
// caller.
const fencingXattr = state.XattrPrefix + "fencing"

// describeFencing returns the value of fencingXattr: the fence of a lock in EX, and the reason if
// this host would refuse the caller such a lock.
func (f *FS) describeFencing(c *lockd.Call, ino uint64) []byte {
	fence, refusal := f.host.ExplainFence(c, ino)
	if refusal != nil {
		return []byte(fence.String() + " refused: " + refusal.Error())
	}
	return []byte(fence.String())
}

// changeFence sets or removes a fence. A lock whose descriptor was closed just before is no
// obstacle.
func (f *FS) changeFence(c *lockd.Call, ino uint64, command *statepb.Command) error {
	err := f.host.ChangeFence(c, ino, command)
	if errors.Is(err, lockd.ErrBusy) && f.awaitOtherMounts(c, ino) {
		return f.host.ChangeFence(c, ino, command)
	}
	return err
}

// wouldRemoveFence reports whether a user other than root would remove, replace or move a node that
// has the attribute, or has it below. A new file of the same name would have no fence. n may be
// nil.
func (f *FS) wouldRemoveFence(h *fuse.InHeader, n *state.Node) bool {
	return h.Uid != 0 && n != nil && f.host.View().ContainsFence(n)
}
