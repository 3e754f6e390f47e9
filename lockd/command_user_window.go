// How much of the log one user may occupy. The commands of a host are applied in one order, so
// without a limit every request that needs the log would wait behind all that another user's
// threads write.

package lockd

import "sync"

const (
	// windowBytes is how much a user may have under way. One command may be larger.
	windowBytes = 256 << 10
	// minCommandBytes is what a small command counts for.
	minCommandBytes = windowBytes / 64
)

// userWindows admits the commands of each user in their order. The zero value is ready to use.
type userWindows struct {
	mu     sync.Mutex
	byUser map[uint32]*userWindow // without the users that have no command
}

type userWindow struct {
	bytes   int // of the admitted commands
	waiting []*windowTicket
}

// windowTicket is the place of one command, from enter to leave.
type windowTicket struct {
	uid      uint32
	bytes    int
	admitted chan struct{} // closed when the command may be proposed

	isAdmitted, hasLeft bool // guarded by userWindows.mu
}

// enter queues a command. The caller must call leave, whether the command was admitted or not.
func (u *userWindows) enter(uid uint32, bytes int) *windowTicket {
	t := &windowTicket{uid: uid, bytes: min(max(bytes, minCommandBytes), windowBytes), admitted: make(chan struct{})}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.byUser == nil {
		u.byUser = make(map[uint32]*userWindow)
	}
	w := u.byUser[uid]
	if w == nil {
		w = new(userWindow)
		u.byUser[uid] = w
	}
	w.waiting = append(w.waiting, t)
	w.admit()
	return t
}

func (u *userWindows) leave(t *windowTicket) {
	u.mu.Lock()
	defer u.mu.Unlock()
	w := u.byUser[t.uid]
	t.hasLeft = true
	if t.isAdmitted {
		w.bytes -= t.bytes
	}
	w.admit()
	if w.bytes == 0 {
		delete(u.byUser, t.uid)
	}
}

// admit admits the waiting commands that fit.
func (w *userWindow) admit() {
	for ; len(w.waiting) > 0; w.waiting = w.waiting[1:] {
		switch t := w.waiting[0]; {
		case t.hasLeft:
		case w.bytes+t.bytes > windowBytes:
			return
		default:
			w.bytes += t.bytes
			t.isAdmitted = true
			close(t.admitted)
		}
	}
}
