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

// maxUnpacedWaiters is how many requests a user may have waiting before the user is throttled.
// Beyond that, the daemon pauses between that user's requests to leave time for other work. A
// single program that lists a large tree has few requests waiting at a time, so it is not slowed
// down.
const maxUnpacedWaiters = 4

// Enter parks the request and waits for its turn among the same user's requests. It returns EINTR
// if the request is interrupted. The caller must call the returned function when it has finished.
//
// A reload may replay a waiting request from the start, so the caller must not change anything
// before it calls Enter.
func (u *UserTurns) Enter(c *lockd.Call) (leave func(), _ syscall.Errno) {
	c.ParkOnce()
	turn := u.turns.Enter(c.UID, func(free <-chan struct{}) bool { return DoneWhileIdle(c, free) })
	if turn == nil {
		return nil, syscall.EINTR
	}
	return func() { turn.Leave(turn.WaiterCount() > maxUnpacedWaiters) }, 0
}
