package await

import (
	"syscall"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/pace"
)

// UserTurns are the [pace.Turns] for one kind of requests that take long. The zero value is ready.
type UserTurns struct{ turns pace.Turns }

// maxUnpacedWaiters is the number of waiting requests up to which a user's turns have no pauses. So a
// program that lists a large tree is not slowed down.
const maxUnpacedWaiters = 4

// Enter parks, and waits until the caller is admitted. The caller must have changed nothing yet,
// and calls leave afterwards. The error is EINTR after an interrupt.
func (u *UserTurns) Enter(c *lockd.Call) (leave func(), _ syscall.Errno) {
	c.ParkOnce()
	turn := u.turns.Enter(c.UID, func(free <-chan struct{}) bool { return DoneWhileIdle(c, free) })
	if turn == nil {
		return nil, syscall.EINTR
	}
	return func() { turn.Leave(turn.WaiterCount() > maxUnpacedWaiters) }, 0
}
