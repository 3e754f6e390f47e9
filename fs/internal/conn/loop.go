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

// Options configures a Loop. The zero value is valid.
type Options struct {
	Logger *slog.Logger // nil: slog.Default()

	// ExplicitDataCache stops the kernel from checking the attributes before a cached read. Cached
	// pages then live until they are invalidated, even if the attributes expired long ago.
	ExplicitDataCache bool

	// ReplaceUser, if not nil, may change a request's user and group before it is handled. It can
	// be called several times for the same request, including by the next daemon after a reload.
	ReplaceUser func(*fuse.InHeader)

	// IsOwnThread, if not nil, reports whether a thread is one that the file system uses to make
	// system calls on its own mount. The file system must handle requests from these threads
	// without waiting. [Suspend] does not defer such requests until its endNotifications callback
	// has returned.
	IsOwnThread func(thread uint32) bool

	// IsCPUNeeded, if not nil, reports whether other work urgently needs the CPU, in which case the
	// loop does not busy-poll the device. It must be fast, because it may be called for every
	// request.
	IsCPUNeeded func() bool

	// Memory charges waiting requests to their users. If it is nil, there is no limit.
	//
	// A user who is over the limit gets ENOMEM for any request that would wait indefinitely (see
	// [Loop.SetIdle]). That user is also allowed only a few large requests at a time; additional
	// ones fail immediately.
	Memory *memory.Ledger

	// ServesAllWrites, if true, makes the loop pass every WRITE to the file system, even if the
	// user is over their memory limit. A file system that commits on close needs this. If it never
	// saw a rejected write, it would commit a value with a part missing.
	ServesAllWrites bool

	settingsDir string // for tests; "": defaultSettingsDir
}

// OpenObserver is implemented by a fuse.RawFileSystem that needs to release file handles that never
// reached a program.
type OpenObserver interface {
	// OpenFailed is called when the reply to an OPEN, OPENDIR or CREATE cannot be delivered,
	// usually because the connection has ended. No RELEASE will follow for fh. It runs on the
	// goroutine that handled the request.
	OpenFailed(node, fh uint64)
}

// Loop reads one mount's requests, dispatches them to the file system and writes the replies. It
// also writes notifications to the kernel.
type Loop struct {
	notificationWriter

	mount         *fusemount.Mount
	fs            fuse.RawFileSystem
	server        *fuse.ProtocolServer // handles requests that have no directHandler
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
	ownCaller  ownCaller

	interruptRetries atomic.Uint64  // number of EAGAIN replies to INTERRUPT
	delayedReplies   sync.WaitGroup // pending delayed replies to INTERRUPT

	goroutines sync.WaitGroup // readers, parked handlers, delayed replies
	ready      chan struct{}  // closed after the reply to INIT
	serving    atomic.Bool    // Serve was called
	closing    atomic.Bool    // the reader stops at the next request
	done       chan struct{}  // closed when Serve returns
	closeOnce  sync.Once      // used by closeDevice
}

// NewLoop returns a Loop that serves the mount's requests with fs. fs.Init is never called, and
// fs.OnUnmount is called at the end of Serve.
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

// Ready returns a channel that is closed once the INIT handshake is complete and this process may
// use the mount. It is never closed if the connection ends before that.
func (l *Loop) Ready() <-chan struct{} { return l.ready }

// Serve handles requests until the connection ends or Close is called. It then cancels the waiting
// handlers, waits for them to return, stops the invalidations, closes the device and calls
// OnUnmount. It returns nil after an unmount, Close or Abandon, ErrAborted after an abort, and
// otherwise the error from reading the device. It must be called at most once.
func (l *Loop) Serve() error {
	if l.serving.Swap(true) {
		panic("conn: Serve called twice")
	}
	defer close(l.done)

	if l.handshake.request != nil { // imported: a previous Loop handled INIT
		l.mount.ArmAborter()
		l.role.busyPoll.reset(l.device.fd)
		l.startNotifications()
	}

	l.goroutines.Add(1)
	go l.runReader() // a separate goroutine, because Abandon makes readers call Goexit
	l.goroutines.Wait()

	for !l.role.queue.isEmpty() { // release the memory charged for queued requests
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

// readRequests reads and serves requests until this goroutine stops being the mount's reader. It
// returns true if a handler parked, which makes another goroutine the reader, and false if reading
// has ended.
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

// serveRequest handles one request and writes its reply. It returns false if the handler parked, in
// which case another goroutine has taken over reading requests.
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

	// Park clears l.role.current, so the swap fails if and only if the handler parked.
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

// writeParkedReply writes the reply to a parked request. If the loop is suspended and the new
// daemon may replay the request (see SetIdle), the reply is held back until Resume.
func (l *Loop) writeParkedReply(f *frame, reply []byte) {
	l.parked.count.Add(-1)
	l.awaitResume(f.unique)
	if f.isOverLimit {
		replaceInterruption(f, reply)
	}
	l.writeReply(f, reply)
	l.parked.remove(f)
}

// mayWake lists the opcodes of requests that can wake a parked handler. Go puts the woken goroutine
// in the current thread's run queue. If that thread then blocked in read(2), the handler would wait
// until another thread woke up and stole it. After such a request, the loop therefore yields first,
// and the handler runs immediately.
//
// This saves 60 of the 105 µs between one process's unlock and the next process's lock. It costs
// 0.2 to 0.4 µs when no handler was woken.
var mayWake = [opcodes]bool{
	opWrite: true, opRelease: true, opFsync: true, opFlush: true, opSetlk: true, opSetlkw: true, opInterrupt: true,
	opIoctl: true,
}

// startRequest records a request as the one that the reading goroutine is handling. It returns the
// request's buffers and state.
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
		// The kernel takes ENOSYS to mean that OPEN is unsupported, and would never send another.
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

// handleUndelivered cleans up after the kernel rejects a reply. ENOENT means that the request was
// interrupted, so no process is waiting for the reply.
func (l *Loop) handleUndelivered(f *frame, reply []byte, err error) {
	succeeded := native.Uint32(reply[4:]) == 0
	if !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.ENODEV) {
		l.logger.Error("the kernel refused a reply", "opcode", f.opcode, "node", f.node, "err", err)
		var eio [outHeaderSize]byte
		// Reply with EIO instead, so that the caller does not wait forever.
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
