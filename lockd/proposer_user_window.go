// This file limits how many bytes of commands one user may have in flight. A host's commands are
// applied in order, so without a limit every request that needs the log could be stuck behind one
// user's bulk writes.

package lockd

import "sync"

const (
	// windowBytes is how many bytes of commands one user may have in flight. A larger command is
	// admitted only when the user has nothing else in flight.
	windowBytes = 256 << 10
	// minCommandBytes is the minimum size charged for a command. It limits each user to 64 commands
	// in flight, however small they are.
	minCommandBytes = windowBytes / 64
)

// userWindows limits the bytes that each user has in flight, and admits each user's commands in
// FIFO order. The zero value is ready to use.
type userWindows struct {
	mu     sync.Mutex
	byUser map[uint32]*userWindow // only users with commands in flight
}

type userWindow struct {
	bytes   int // total charge of the admitted commands
	waiting []*windowTicket
}

// A windowTicket reserves space for one command under the per-user limit on bytes in flight. It is
// returned by userWindows.enter and must be passed to userWindows.leave.
type windowTicket struct {
	uid      uint32
	bytes    int
	admitted chan struct{} // closed when the command may be proposed

	isAdmitted, hasLeft bool // guarded by userWindows.mu
}

// enter queues a command of the given size until it fits within the user's limit on bytes in
// flight. It does not block: the ticket's admitted channel is closed when the command may be
// proposed. The caller must call leave, whether or not that has happened.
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

// admit unblocks the user's waiting commands in order, as long as they fit within windowBytes.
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
