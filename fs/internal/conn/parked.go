package conn

import (
	"sync"
	"sync/atomic"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/lockd/memory"
)

// parkedRequests tracks the requests whose handlers have called Loop.Park. These handlers may
// block, because another goroutine has taken over reading requests.
type parkedRequests struct {
	server *fuse.ProtocolServer // owns the cancel channels of the requests that it handles
	memory *memory.Ledger
	count  atomic.Int64

	mu        sync.Mutex
	byUnique  map[uint64]*frame
	cancelNew bool // cancel every request as soon as it parks
	idleRequests
}

// Park makes another goroutine take over reading requests, so that the handler of the given request
// may block. A handler must call Park before it blocks, and must not hold any lock that another
// handler might need. From then on it must honor its cancel channel, which is closed on INTERRUPT
// and when the connection ends.
//
// A handler that has used [Loop.SetIdle] must call Park again as soon as it wakes up, with no locks
// held. This keeps the handler from running during a reload, when the new daemon may replay its
// request. If the mount is suspended, the second call blocks until [Loop.Resume], or exits the
// goroutine after [Loop.Abandon]. Otherwise, repeated calls do nothing.
//
// Park panics if it is called for a RELEASE, which must complete before any later request starts.
func (l *Loop) Park(unique uint64) {
	if unique == 0 || l.role.current.Load() != unique {
		l.awaitResume(unique)
		return
	}

	f := l.role.frame
	if f.opcode == opRelease {
		panic("conn: a handler of RELEASE parks: requests sent after the close would overtake it")
	}
	if !l.role.current.CompareAndSwap(unique, 0) {
		return
	}

	// Register the request before another goroutine starts reading, so that an INTERRUPT for it
	// finds it.
	l.frames.keepBuffers(f)
	l.role.busyPoll.notePark()
	mustCancel := l.parked.add(f)
	l.handOverRole()
	if mustCancel {
		l.parked.cancel(unique)
	}
}

// refusesForMemory reports whether a request must be rejected because its user is over the memory
// limit. This applies only to requests with large buffers, which stay allocated if the request
// parks. Small requests are never rejected, because programs need them to release resources.
func (l *Loop) refusesForMemory(f *frame) bool {
	if f.size == parkedBytes || f.hasReservedMemory || isUrgent(f.in[0]) {
		return false
	}
	if f.opcode == opWrite && l.servesAllWrites {
		return false
	}
	credit := memory.DefaultCredit
	if f.opcode == opRead {
		// Be more lenient with reads that cannot fail cleanly. A failed READ for a mapping raises
		// SIGBUS, and if a later chunk of a long read(2) fails, the kernel silently returns a short
		// read.
		in := castTo[fuse.ReadIn](f.in[0])
		if in.ReadFlags&fuse.READ_LOCKOWNER == 0 || in.Offset >= uint64(len(*l.frames.out)/2) {
			credit = memory.MaxCredit
		}
	}
	return l.parked.memory.CheckCredit(header(f.in[0]).Uid, f.size, credit) != nil
}

// ParkedCount returns the number of parked requests whose handlers have not returned yet.
func (l *Loop) ParkedCount() int { return int(l.parked.count.Load()) }

// add registers a request that is about to park, and charges its memory to its user. It returns
// true if the caller must cancel the request, for one of these reasons:
//
//   - The connection is ending.
//   - The request has already been interrupted.
//   - The request may wait indefinitely (see Loop.SetIdle), and its user is over the memory limit.
func (p *parkedRequests) add(f *frame) (mustCancel bool) {
	p.count.Add(1)
	uid := header(f.in[0]).Uid
	f.isOverLimit = !f.hasReservedMemory && p.memory.Take(uid, f.size) != nil
	if f.isOverLimit {
		// Let the user exceed the limit. Unless the request becomes idle, it completes soon and
		// must not be canceled.
		p.memory.AddDebt(uid, f.size)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.byUnique[f.unique] = f
	_, isIdle := p.idle[f.unique]
	isInterrupted := f.unique == p.nextInterrupted
	isIdleOverLimit := isIdle && f.isOverLimit
	return isInterrupted || p.cancelNew || isIdleOverLimit
}

// replaceInterruption changes EINTR to ENOMEM in the reply to a request that was canceled for lack
// of memory. It edits the error in the reply's header, or in the body if the reply is to an IOCTL
// and has one.
func replaceInterruption(f *frame, reply []byte) {
	at := 4
	if f.opcode == opIoctl && len(reply) > outHeaderSize {
		at = outHeaderSize
	}
	if len(reply) >= at+4 && -native.Uint32(reply[at:]) == uint32(unix.EINTR) {
		errno := uint32(unix.ENOMEM)
		native.PutUint32(reply[at:], -errno)
	}
}

// remove forgets a parked request after its reply was written.
func (p *parkedRequests) remove(f *frame) {
	if uid := header(f.in[0]).Uid; f.isOverLimit {
		p.memory.AddDebt(uid, -f.size)
	} else if !f.hasReservedMemory {
		p.memory.Add(uid, -f.size)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.byUnique, f.unique)
	delete(p.idle, f.unique)
	p.noteChange()
}

// cancel closes a request's cancel channel. It returns false if the request is not parked. Repeated
// calls have no further effect.
func (p *parkedRequests) cancel(unique uint64) bool {
	p.mu.Lock()
	f := p.byUnique[unique]
	if f == nil {
		p.mu.Unlock()
		return false
	}
	isFirst, isServers := !f.interrupted, f.cancel == nil
	f.interrupted = true
	if isFirst && !isServers {
		close(f.cancel)
	}
	p.mu.Unlock()
	return !isFirst || !isServers || p.cancelInServer(unique)
}

// cancelInServer closes the cancel channel of a request handled by go-fuse's server. The server
// does not expose these channels, so we feed it a synthetic INTERRUPT.
func (p *parkedRequests) cancelInServer(unique uint64) bool {
	var request [interruptSize]byte
	var reply [outHeaderSize]byte
	*header(request[:]) = fuse.InHeader{Length: uint32(len(request)), Opcode: opInterrupt, Unique: unique | 1}
	native.PutUint64(request[inHeaderSize:], unique)
	n, _ := p.server.HandleRequest([][]byte{request[:]}, [][]byte{reply[:]})
	return n == 0
}

// cancelAll cancels all parked requests, and those that park later.
func (p *parkedRequests) cancelAll() {
	p.mu.Lock()
	p.cancelNew = true
	uniques := make([]uint64, 0, len(p.byUnique))
	for unique := range p.byUnique {
		uniques = append(uniques, unique)
	}
	p.mu.Unlock()
	for _, unique := range uniques {
		p.cancel(unique)
	}
}
