package await

import (
	"syscall"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/pace"
)

// UserTurns makes each user's expensive requests of one kind, such as lock listings, run one at a
// time, so that one user cannot monopolize the daemon. See [pace.Turns]. The zero value is ready to
// use.
type UserTurns struct{ turns pace.Turns }

// maxUnpacedWaiters is how many requests a user may have waiting before pauses are inserted between
// them. It keeps a single program that lists a large tree from being slowed down.
const maxUnpacedWaiters = 4

// Enter parks the request and waits for its turn among the same user's requests. It returns EINTR
// if the request is interrupted. The caller must not have had any side effects yet, and must call
// the returned function when it has finished.
func (u *UserTurns) Enter(c *lockd.Call) (leave func(), _ syscall.Errno) {
	c.ParkOnce()
	turn := u.turns.Enter(c.UID, func(free <-chan struct{}) bool { return DoneWhileIdle(c, free) })
	if turn == nil {
		return nil, syscall.EINTR
	}
	return func() { turn.Leave(turn.WaiterCount() > maxUnpacedWaiters) }, 0
}
