package conn

import (
	"sync"
	"sync/atomic"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/lockd/memory"
)

// parkedRequests are the requests whose handlers have given up the reading role, so that they may
// wait.
type parkedRequests struct {
	server *fuse.ProtocolServer // has the cancel channels of the requests that it answers
	memory *memory.Ledger
	count  atomic.Int64

	mu        sync.Mutex
	byUnique  map[uint64]*frame
	cancelNew bool // requests that park from now on are cancelled at once
	idleRequests
}

// Park gives up the reading role, so that the calling request handler may wait. It takes the unique
// of the handler's request. A handler must call it before it blocks, while it holds no lock that
// another handler may need. From then on the handler must obey its cancel channel, which is closed
// by an INTERRUPT and when the connection ends.
//
// A handler that was idle (see SetIdle) calls Park again when it goes on, without a lock and before
// it does anything else. While the loop is suspended that call returns only after [Loop.Resume].
// After [Loop.Abandon] it ends the goroutine. In normal operation further calls for one request do
// nothing. Park panics for a RELEASE: requests that the kernel sent after the close would overtake
// it.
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
	l.frames.keepBuffers(f)
	l.role.busyPoll.notePark()
	mustCancel := l.parked.add(f)
	l.handOverRole()
	if mustCancel {
		l.parked.cancel(unique)
	}
}

// refusesForMemory reports whether a request fails before it is begun, because its user could not
// pay for the large buffers with which it may park. Small requests are never refused: they include
// all those by which a program gives something back.
func (l *Loop) refusesForMemory(f *frame) bool {
	if f.size == parkedBytes || f.hasReservedMemory || isUrgent(f.in[0]) || f.opcode == opWrite && l.servesAllWrites {
		return false
	}
	credit := memory.DefaultCredit
	if f.opcode == opRead {
		// The error of a READ for a mapping is SIGBUS. If a later part of a long read(2) fails, the
		// kernel returns the earlier ones without an error.
		in := castTo[fuse.ReadIn](f.in[0])
		if in.ReadFlags&fuse.READ_LOCKOWNER == 0 || in.Offset >= uint64(len(*l.frames.out)/2) {
			credit = memory.MaxCredit
		}
	}
	return l.parked.memory.CheckCredit(header(f.in[0]).Uid, f.size, credit) != nil
}

// ParkedCount returns how many requests have parked and are not answered yet.
func (l *Loop) ParkedCount() int { return int(l.parked.count.Load()) }

// add records a request that parks. It reports whether the caller must cancel the request. That is
// so if the connection ends, the request was interrupted before, or it is idle and beyond the limit
// of its user.
func (p *parkedRequests) add(f *frame) (mustCancel bool) {
	p.count.Add(1)
	uid := header(f.in[0]).Uid
	f.isOverLimit = !f.hasReservedMemory && p.memory.Take(uid, f.size) != nil
	if f.isOverLimit {
		// a request that is not idle ends soon, and must not be cut short
		p.memory.AddDebt(uid, f.size)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.byUnique[f.unique] = f
	_, isIdle := p.idle[f.unique]
	return f.unique == p.nextInterrupted || p.cancelNew || isIdle && f.isOverLimit
}

// replaceInterruption turns EINTR into ENOMEM in the reply to a request that was cancelled for lack
// of memory. The reply to an IOCTL may have the error behind its header.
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

// cancel closes the cancel channel of a request. It returns false if the request has not parked. A
// second call for one request does nothing.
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

// cancelInServer closes the cancel channel of a request that go-fuse's server answers. The server
// does not export these channels, so it gets an INTERRUPT that the kernel did not send.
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
