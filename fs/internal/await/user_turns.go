package await

import (
	"sync"
	"syscall"

	"github.com/lockfs/lockfs/lockd"
)

// UserTurns admits one request of each user at a time, in their order. It is for requests that take
// long, so that a user gets no more time or memory by making them in many threads. The zero value
// is ready.
type UserTurns struct {
	byUser sync.Map // to a channel that holds a token while no request is admitted
}

// Enter parks, and waits until the caller is admitted. The caller must have changed nothing yet,
// and calls leave afterwards. The error is EINTR after an interrupt.
func (u *UserTurns) Enter(c *lockd.Call) (leave func(), _ syscall.Errno) {
	c.ParkOnce()
	stored, isKnown := u.byUser.LoadOrStore(c.UID, make(chan struct{}, 1))
	turn := stored.(chan struct{})
	select {
	case <-turn:
	default:
		if isKnown && !DoneIdly(c, turn) {
			return nil, syscall.EINTR
		}
	}
	return func() { turn <- struct{}{} }, 0
}
