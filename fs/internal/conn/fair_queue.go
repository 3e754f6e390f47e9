package conn

import (
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/quota"
)

// fairQueue buffers requests that have been read but not started, and hands them out round-robin by
// user.
//
// The kernel has a single queue for all programs. If one user ran a thousand busy threads, every
// other user's request would wait behind a thousand others. The reader therefore drains the
// kernel's queue into this one, where a request waits for only one request per other user.
//
// Only the goroutine that is reading requests may use a fairQueue.
type fairQueue struct {
	memory         *memory.Ledger
	byUser         map[uint32][]*queuedRequest
	byUnique       map[uint64]*queuedRequest
	users          []uint32 // users with queued requests, in round-robin order
	readCount      int      // read attempts since the last take
	unchargedBytes int      // total size of requests whose users were out of memory
}

type queuedRequest struct {
	Request
	isCharged bool // counted against its user's memory limit
}

// maxUnchargedBytes is extra capacity in the queue for requests from users who have reached their
// memory limit. A request that cannot be queued has to be started immediately. Without this
// capacity, such users would therefore jump the queue.
const maxUnchargedBytes = 16 << 20

// maxReadAhead limits how many requests the loop reads into the fair queue before it stops to
// handle one.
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
	list[0] = nil
	q.users = q.users[1:]
	q.readCount = 0
	if len(list) == 1 {
		delete(q.byUser, uid)
	} else {
		q.byUser[uid] = list[1:]
		q.users = append(q.users, uid)
	}
	delete(q.byUnique, header(r.Bytes).Unique)
	if r.isCharged {
		q.memory.Add(uid, -len(r.Bytes))
	} else {
		q.unchargedBytes -= len(r.Bytes)
	}
	return r.Request
}

// interrupt marks a queued request as interrupted. It returns false if the request is not queued.
func (q *fairQueue) interrupt(unique uint64) bool {
	r := q.byUnique[unique]
	if r != nil {
		r.Interrupted = true
	}
	return r != nil
}

// nextRequest returns the next request to handle, from either the device or the fair queue. The
// request's bytes are in the shared input buffer, and any error comes from read(2). During a
// suspension, the fair queue is drained before the device is read again.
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

// mustQueue reports whether a newly read request must go through the fair queue. Queuing has a
// cost, so while the queue is empty, requests from root or from the mount's only client bypass it.
func (l *Loop) mustQueue(request []byte) bool {
	if len(request) < inHeaderSize || l.suspension.isActive.Load() {
		return false
	}
	h := header(request)
	if l.replaceUser != nil {
		l.replaceUser(h)
	}
	// Urgent requests bypass the queue, except for STATFS, which a user could send in a flood.
	if isUrgent(request) && h.Opcode != opStatfs {
		return false
	}
	if !l.role.queue.isEmpty() {
		return true
	}
	return h.Uid != quota.Root && !l.role.busyPoll.isSoleClient(h.Pid)
}
