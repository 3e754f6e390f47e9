package conn

import (
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/quota"
)

// fairQueue holds requests that were read and are not begun, and hands them out user by user.
//
// The kernel has one queue for all programs. If one user has a thousand threads that make requests,
// each request of another user would wait behind a thousand. So the reader empties the kernel's
// queue into this one. A request then waits for one request of each other user.
//
// A fairQueue belongs to the reading role.
type fairQueue struct {
	memory         *memory.Ledger
	byUser         map[uint32][]*queuedRequest
	byUnique       map[uint64]*queuedRequest
	users          []uint32 // the users that have requests, in the order of their turns
	readCount      int      // requests that were read since one was taken
	unchargedBytes int      // of the requests for which their users had no memory
}

type queuedRequest struct {
	Request
	isCharged bool // with its user's memory
}

// maxUnchargedBytes is the room for the requests of users that have no memory left. A request that
// cannot be queued is begun at once, ahead of all other users.
const maxUnchargedBytes = 16 << 20

// maxReadAhead is how many requests are read at most before one of the queue is begun.
const maxReadAhead = 256

func newFairQueue(m *memory.Ledger) fairQueue {
	return fairQueue{memory: m, byUser: make(map[uint32][]*queuedRequest), byUnique: make(map[uint64]*queuedRequest)}
}

func (q *fairQueue) isEmpty() bool { return len(q.users) == 0 }

// add queues a copy of a request. It returns false if there is no memory for it.
func (q *fairQueue) add(request []byte) bool {
	h := header(request)
	isPaid := q.memory.Take(h.Uid, len(request)) == nil
	if !isPaid {
		if q.unchargedBytes+len(request) > maxUnchargedBytes {
			return false
		}
		q.unchargedBytes += len(request)
	}
	r := &queuedRequest{Request{Bytes: slices.Clone(request)}, isPaid}
	if len(q.byUser[h.Uid]) == 0 {
		q.users = append(q.users, h.Uid)
	}
	q.byUser[h.Uid] = append(q.byUser[h.Uid], r)
	q.byUnique[h.Unique] = r
	return true
}

// take removes the oldest request of the user whose turn it is. The queue must not be empty.
func (q *fairQueue) take() Request {
	uid := q.users[0]
	list := q.byUser[uid]
	r := *list[0]
	list[0], q.users, q.readCount = nil, q.users[1:], 0
	if len(list) == 1 {
		delete(q.byUser, uid)
	} else {
		q.byUser[uid], q.users = list[1:], append(q.users, uid)
	}
	delete(q.byUnique, header(r.Bytes).Unique)
	if r.isCharged {
		q.memory.Add(uid, -len(r.Bytes))
	} else {
		q.unchargedBytes -= len(r.Bytes)
	}
	return r.Request
}

// interrupt notes an INTERRUPT for a request. It returns false if the request is not in the queue.
func (q *fairQueue) interrupt(unique uint64) bool {
	r := q.byUnique[unique]
	if r != nil {
		r.Interrupted = true
	}
	return r != nil
}

// nextRequest puts the request that is to be begun next into the large buffer. It returns the
// results of read(2). While the loop is suspended it empties the fair queue before it reads again.
func (l *Loop) nextRequest() (r Request, err error) {
	q, buf := &l.role.queue, *l.frames.in
	for {
		var n int
		switch {
		case q.isEmpty():
			n, err = l.role.busyPoll.read(l.device.fd, buf)
		case q.readCount >= maxReadAhead || l.suspension.isActive.Load():
			err = unix.EAGAIN
		default:
			n, err = l.role.busyPoll.poll(l.device.fd, buf, 0)
			q.readCount++
		}
		switch {
		case err == unix.EAGAIN && !q.isEmpty():
			r = q.take()
			r.Bytes = buf[:copy(buf, r.Bytes)]
			return r, nil
		case err != nil:
			return Request{}, err
		case !l.mustQueue(buf[:n]) || !q.add(buf[:n]):
			return Request{Bytes: buf[:n]}, nil
		}
	}
}

// mustQueue reports whether a request that was just read takes turns with those of other users.
// Taking turns has a cost. So while the queue is empty, the requests of root and of the only client
// of a mount do not enter it.
func (l *Loop) mustQueue(request []byte) bool {
	if len(request) < inHeaderSize || l.suspension.isActive.Load() {
		return false
	}
	h := header(request)
	if l.replaceUser != nil {
		l.replaceUser(h)
	}
	// of the urgent requests, only STATFS can be repeated without end
	if isUrgent(request) && h.Opcode != opStatfs {
		return false
	}
	return !l.role.queue.isEmpty() || h.Uid != quota.Root && !l.role.busyPoll.isSoleClient(h.Pid)
}
