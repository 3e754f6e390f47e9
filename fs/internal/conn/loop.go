package conn

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/internal/fusemount"
	"github.com/lockfs/lockfs/fs/internal/invalidation"
	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/quota"
)

// Options are the options of a Loop. The zero value works.
type Options struct {
	Logger *slog.Logger // nil: slog.Default()

	// ExplicitDataCache stops the kernel from checking the attributes before a cached read. Cached
	// pages then live until they are invalidated, even if the attributes expired long ago.
	ExplicitDataCache bool

	// ReplaceUser may change the user and group of a request before it is handled. It may be called
	// several times for one request, also by the next daemon. If it is nil, no request is changed.
	ReplaceUser func(*fuse.InHeader)

	// IsOwnThread reports whether a thread is one by which the file system makes system calls in
	// its mount. Their requests never wait, and Suspend serves them until it has called
	// endNotifications. If it is nil, there are no such threads.
	IsOwnThread func(thread uint32) bool

	// SparesProcessor reports whether other work needs the processor urgently. The loop then does
	// not poll the device. It is called for each request of a sole client, and must be quick. If it
	// is nil, the loop may always poll.
	IsCPUNeeded func() bool

	// Memory is charged for the requests that wait. A request that is beyond the limit of its user
	// fails with ENOMEM as soon as it is idle: see [Loop.SetIdle]. Of many large ones at a time,
	// all but a few fail at once. If Memory is nil, there is no limit.
	Memory *memory.Ledger

	// ServesAllWrites leaves it to the file system to refuse a WRITE for lack of memory. One that
	// commits at the close must know that a part of the value is missing.
	ServesAllWrites bool

	settingsDir string // for tests; "": defaultSettingsDir
}

// OpenObserver is implemented by a fuse.RawFileSystem that must release handles which no program
// got.
type OpenObserver interface {
	// OpenFailed is called when the reply to an OPEN, OPENDIR or CREATE cannot be delivered, mostly
	// because the connection has ended. No RELEASE follows for fh. The goroutine that handled the
	// request calls it.
	OpenFailed(node, fh uint64)
}

// Loop reads and answers the requests of one mount, and writes notifications to the kernel.
type Loop struct {
	notificationWriter

	mount         *fusemount.Mount
	fs            fuse.RawFileSystem
	server        *fuse.ProtocolServer // answers the requests that have no directHandler
	poller        Poller               // nil: every file is always ready
	invalidations *invalidation.Queue

	replaceUser     func(*fuse.InHeader)
	isOwnThread     func(uint32) bool
	servesAllWrites bool

	role       readingRole
	frames     framePool
	parked     parkedRequests
	marks      catchUpMarks
	handshake  handshake
	requests   requestCounts
	suspension suspension

	interruptRetries atomic.Uint64  // INTERRUPTs that were answered EAGAIN
	delayedReplies   sync.WaitGroup // replies to INTERRUPTs that are held back

	goroutines sync.WaitGroup // readers, parked handlers, delayed replies
	ready      chan struct{}  // closed when INIT has been answered
	serving    atomic.Bool    // Serve was called
	closing    atomic.Bool    // the reader stops at the next request
	done       chan struct{}  // closed when Serve returns
	closeOnce  sync.Once      // of closeDevice
}

// NewLoop returns the loop of a mount. fs answers the requests. Its Init is not called; its
// OnUnmount is called at the end of Serve.
func NewLoop(m *fusemount.Mount, fs fuse.RawFileSystem, poller Poller, o Options) *Loop {
	l := newLoop(m.Device(), m.MaxWrite(), fs, poller, o)
	l.mount = m
	return l
}

func newLoop(fd, maxWrite int, fs fuse.RawFileSystem, poller Poller, o Options) *Loop {
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	if o.settingsDir == "" {
		o.settingsDir = defaultSettingsDir
	}
	if o.Memory == nil {
		o.Memory = memory.NewLedger(quota.Limit{Total: math.MaxInt})
	}
	server := fuse.NewProtocolServer(fs, protocolOptions(o, maxWrite))
	l := &Loop{
		fs:          fs,
		server:      server,
		poller:      poller,
		replaceUser: o.ReplaceUser,
		isOwnThread: o.IsOwnThread,
		role:        readingRole{handover: make(chan struct{}), done: make(chan struct{}), queue: newFairQueue(o.Memory)},
		parked:      parkedRequests{server: server, memory: o.Memory, byUnique: make(map[uint64]*frame), idleRequests: idleRequests{idle: make(map[uint64]idleWait)}},
		handshake:   handshake{settingsDir: o.settingsDir},
		ready:       make(chan struct{}),
		done:        make(chan struct{}),
	}
	l.notificationWriter = notificationWriter{device: newDevice(fd), logger: o.Logger}
	l.valueObserver, _ = fs.(ValueObserver)
	l.servesAllWrites = o.ServesAllWrites
	l.role.busyPoll.isForbidden = o.IsCPUNeeded
	l.frames.init(maxWrite)
	l.invalidations = invalidation.New(l.invalidate)
	return l
}

// Invalidations returns the queue of the mount's invalidations.
func (l *Loop) Invalidations() *invalidation.Queue { return l.invalidations }

// Ready returns a channel that is closed when INIT has been answered: from then on this process may
// use the mount. It stays open if the connection ends before.
func (l *Loop) Ready() <-chan struct{} { return l.ready }

// Serve reads and answers requests until the mount has ended or Close is called. Then it cancels
// the handlers that wait, waits for them, stops the invalidations, closes the device and calls
// OnUnmount. It returns nil after an unmount, Close or Abandon, ErrAborted after an abort, and
// otherwise the error of the device. It must be called at most once.
func (l *Loop) Serve() error {
	if l.serving.Swap(true) {
		panic("conn: Serve called twice")
	}
	defer close(l.done)
	if l.handshake.request != nil { // another Loop has answered INIT
		l.mount.ArmAborter()
		l.role.busyPoll.reset(l.device.fd)
		l.startNotifications()
	}
	l.goroutines.Add(1)
	go l.runReader() // in a new goroutine, because Abandon ends the goroutines of readers
	l.goroutines.Wait()
	for !l.role.queue.isEmpty() { // gives their memory back
		l.role.queue.take()
	}
	l.invalidations.Close()
	if l.directories != nil {
		l.directories.close()
	}
	l.closeDevice()
	if !l.suspension.isAbandoned() {
		l.fs.OnUnmount()
	}
	return l.role.err
}

// readRequests reads and answers requests. The caller holds the reading role. readRequests returns
// true when a handler has parked, which passes the role on, and false when the reading ends.
func (l *Loop) readRequests() (parked bool) {
	if !l.serveBacklog() {
		return true
	}
	for {
		r, err := l.nextRequest()
		switch err {
		case nil:
			if l.closing.Load() {
				close(l.role.done)
				return false
			}
			if len(r.Bytes) < inHeaderSize {
				l.logger.Error("read a request that is too short", "bytes", len(r.Bytes))
				continue
			}
			if l.suspension.isActive.Load() {
				if !l.serveSuspended(r) {
					return true
				}
			} else if !l.serveRequest(r) {
				return true
			}
		case unix.EINTR, unix.EAGAIN, unix.ENOENT:
			// ENOENT: the request was withdrawn while it was being read
		case unix.ENODEV, unix.ECONNABORTED:
			// ECONNABORTED: the connection ended while a request was being read
			close(l.role.done)
			l.parked.cancelAll()
			l.role.err = l.disconnectReason()
			return false
		default:
			close(l.role.done)
			l.role.err = fmt.Errorf("cannot read the requests of %s: %w", l.mount.MountPoint(), err)
			l.parked.cancelAll()
			return false
		}
	}
}

// serveRequest answers one request. It returns false if the handler has parked, so that this
// goroutine does not hold the reading role.
func (l *Loop) serveRequest(r Request) (holdsRole bool) {
	if r.Interrupted {
		l.parked.noteInterrupted(header(r.Bytes).Unique)
	}
	if r.PaidBytes != 0 {
		defer l.parked.memory.Add(header(r.Bytes).Uid, -r.PaidBytes)
	}
	f := l.startRequest(r.Bytes)
	f.hasReservedMemory = r.PaidBytes != 0
	reply := l.handleRequest(f)
	holdsRole = l.role.current.CompareAndSwap(f.unique, 0)
	opcode := f.opcode
	if holdsRole {
		l.writeReply(f, reply)
	} else {
		l.writeParkedReply(f, reply)
	}
	l.frames.put(f)
	if holdsRole && mayWake[opcode%opcodes] && l.parked.count.Load() > 0 {
		runtime.Gosched()
	}
	return holdsRole
}

// writeParkedReply writes the reply to a request that had parked. If the loop is suspended and the
// handler was idle, it first waits for Resume.
func (l *Loop) writeParkedReply(f *frame, reply []byte) {
	l.parked.count.Add(-1)
	l.awaitResume(f.unique)
	if f.isOverLimit {
		replaceInterruption(f, reply)
	}
	l.writeReply(f, reply)
	l.parked.remove(f)
}

// mayWake are the requests that may release what a parked handler waits for. After such a request
// the reader lets other goroutines run before it sleeps in read(2). The handler that was woken then
// goes on at once, on this thread. Otherwise it would stay in the run queue of a thread that is in
// a system call, until another thread has been woken to steal it.
//
// This saves 60 of the 105 µs from one process's unlock to the other's lock. It costs 0.2 to 0.4 µs
// if no handler was woken.
var mayWake = [opcodes]bool{
	opWrite: true, opRelease: true, opFsync: true, opFlush: true, opSetlk: true, opSetlkw: true, opInterrupt: true,
	opIoctl: true,
}

// startRequest makes a request the current one and returns its frame.
func (l *Loop) startRequest(request []byte) *frame {
	if l.replaceUser != nil {
		l.replaceUser(header(request))
	}
	f := l.frames.take(request)
	l.role.busyPoll.noteRequest(header(request).Pid)
	l.role.frame = f
	l.requests.add(f.opcode)
	l.role.current.Store(f.unique)
	return f
}

// handleRequest calls the handler of a request and returns the reply, or nil if there is none.
func (l *Loop) handleRequest(f *frame) []byte {
	request, out := f.in[0], f.out[0]
	switch {
	case f.opcode == opPoll && l.poller != nil:
		return l.handlePoll(request, out)
	case f.opcode == opInterrupt:
		return l.handleInterrupt(request, out)
	case f.opcode == opNotifyReply:
		l.marks.noteArrival(f.unique)
		return nil
	case f.opcode == opLookup && f.node == 1 && string(request[inHeaderSize:]) == reservedName:
		return errorReply(out, fuse.ENOENT, f.unique)
	case l.refusesForMemory(f):
		return errorReply(out, fuse.Status(unix.ENOMEM), f.unique)
	}
	if h := findDirectHandler(f); h != nil {
		return h.handle(l.fs, f)
	}
	n, status := l.server.HandleRequest(f.in[:], f.out[:])
	switch {
	case n > 0:
		return out[:n]
	case status != fuse.OK:
		return errorReply(out, status, f.unique)
	}
	return nil
}

// reservedName is a name in the root directory that go-fuse reserves for itself.
const reservedName = ".go-fuse-epoll-hack\x00"

// writeReply writes the reply to a request, if there is one.
func (l *Loop) writeReply(f *frame, reply []byte) {
	if reply == nil {
		return
	}
	switch f.opcode {
	case opOpen, opOpendir:
		// After an ENOSYS the kernel would never send another OPEN.
		if int32(native.Uint32(reply[4:])) == -int32(unix.ENOSYS) {
			reply = errorReply(reply, fuse.EIO, f.unique)
		}
	case opInit:
		l.handshake.request = slices.Clone(f.in[0])
		l.handshake.complete(reply)
	}
	if err := l.device.reply(reply); err != nil {
		l.handleUndelivered(f, reply, err)
	} else if f.opcode == opInit {
		l.finishHandshake()
	}
}

// handleUndelivered handles a reply that the kernel did not accept. ENOENT means that the request
// was interrupted, so no process waits for it.
func (l *Loop) handleUndelivered(f *frame, reply []byte, err error) {
	succeeded := native.Uint32(reply[4:]) == 0
	if !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.ENODEV) {
		l.logger.Error("the kernel refused a reply", "opcode", f.opcode, "node", f.node, "err", err)
		var eio [outHeaderSize]byte
		// Answer EIO instead, so that the caller does not wait for ever.
		_ = l.device.reply(errorReply(eio[:], fuse.EIO, f.unique))
	}
	observer, ok := l.fs.(OpenObserver)
	if !succeeded || !ok {
		return
	}
	switch f.opcode {
	case opOpen, opOpendir:
		observer.OpenFailed(f.node, native.Uint64(reply[outHeaderSize:]))
	case opCreate, opTmpfile:
		const entry = int(unsafe.Sizeof(fuse.EntryOut{}))
		observer.OpenFailed(native.Uint64(reply[outHeaderSize:]), native.Uint64(reply[outHeaderSize+entry:]))
	}
}
