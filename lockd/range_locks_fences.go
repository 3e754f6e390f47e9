// This file connects byte-range requests on fenced files to package holders.

package lockd

import (
	"github.com/lockfs/lockfs/lockd/internal/holders"
	"github.com/lockfs/lockfs/lockd/queue"
)

func (rl *rangeLocks) describeHolder(c *Call, ino uint64, r Range) FencedHolder {
	mode := queue.PR
	if r.Write {
		mode = queue.EX
	}
	x := rl.holders.Describe(ino, mode, c.user())
	x.PID = r.PID
	if c != nil && c.RangeFile != nil {
		x.File = c.RangeFile.File
		x.Opener = c.RangeFile.Opener
		x.Opened = c.RangeFile.Opened
		x.IsOfProcess = !c.IsOFD
	}
	return x
}

// checkFence returns ErrCannotFence if the file is fenced and this host could not terminate the
// process that requests the range.
func (rl *rangeLocks) checkFence(c *Call, ino uint64, r Range) error {
	if !rl.View().IsFenced(ino) {
		return nil
	}
	x := rl.describeHolder(c, ino, r)
	rl.mu.Lock()
	defer rl.host.unlock()
	return rl.holders.Check(x)
}

// awaitFormerOwner blocks while an earlier holder of byte ranges with the same owner ID is still
// being terminated. The kernel can reuse a dead owner's ID, and the new owner must not share the
// old one's ranges. If the wait argument is false, awaitFormerOwner returns ErrBusy instead of
// blocking.
func (rl *rangeLocks) awaitFormerOwner(c *Call, key holders.RangeOwner, wait bool) error {
	rl.mu.Lock()
	ended := rl.holders.RangeTerminationDone(key)
	rl.mu.Unlock()
	switch {
	case ended == nil:
		return nil
	case !wait:
		return ErrBusy
	}
	c.ParkOnce()
	select {
	case <-ended:
		return nil
	case <-c.Done():
		return ErrInterrupted
	}
}

// fenceGrant registers the owner of a newly granted byte range with the guard, if the file is
// fenced. If it returns an error, the owner has lost the range.
func (rl *rangeLocks) fenceGrant(c *Call, ino uint64, r Range, session uint64) error {
	if !rl.View().IsFenced(ino) {
		return nil
	}
	return rl.holders.RegisterRanges(holders.RangeOwner{Ino: ino, Owner: r.Owner}, rl.describeHolder(c, ino, r), session)
}
