package conn

import (
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// wantedCapabilities are requested in INIT in addition to those that go-fuse requests.
//
//   - ATOMIC_O_TRUNC: OPEN carries O_TRUNC. Otherwise the OPEN is followed by a SETATTR that has no
//     file handle.
//   - DIRECT_IO_ALLOW_MMAP: permits mmap(MAP_SHARED) of files opened with FOPEN_DIRECT_IO.
//   - ASYNC_DIO: io_uring(7) reads stop at the end of the value. Otherwise a short read does not
//     advance the file position, so io_uring fills the buffer with repeats of the value.
//   - READDIRPLUS_AUTO: the kernel uses READDIRPLUS only if the program goes on to stat the listed
//     files.
//   - REQUEST_TIMEOUT: see requestTimeouts.
//
// Two capabilities that go-fuse requests by default also matter:
//
//   - PARALLEL_DIROPS: LOOKUP and READDIR may run concurrently in one directory.
//   - AUTO_INVAL_DATA (disabled by Options.ExplicitDataCache): the kernel revalidates the
//     attributes before a cached read. Cached pages therefore expire with the attributes, and are
//     dropped when the mtime or size changes. Otherwise a page would stay cached forever, even
//     after the lease has expired.
const wantedCapabilities = fuse.CAP_ATOMIC_O_TRUNC | fuse.CAP_DIRECT_IO_ALLOW_MMAP | fuse.CAP_ASYNC_DIO | fuse.CAP_READDIRPLUS_AUTO |
	fuse.CAP_REQUEST_TIMEOUT

// unwantedCapabilities are removed from those that go-fuse would request in INIT. They let the
// kernel bypass the daemon for I/O, OPEN or OPENDIR, and lockfs must see all of these.
const unwantedCapabilities = fuse.CAP_PASSTHROUGH | fuse.CAP_NO_OPEN_SUPPORT | fuse.CAP_NO_OPENDIR_SUPPORT

// maxBackground is how many background requests the kernel may have in flight. It is set to the
// maximum because RELEASE is a background request. Requests over the limit wait in a separate
// queue, where later lock requests overtake them. With a low limit, a process that closed 100
// descriptors and then tried to take one of their locks would find it still held.
const maxBackground = 1<<16 - 1

// protocolOptions returns the options of go-fuse's ProtocolServer.
func protocolOptions(o Options, maxWrite int) *fuse.MountOptions {
	return &fuse.MountOptions{
		Name:                     "lockfs",
		MaxWrite:                 maxWrite,
		MaxBackground:            maxBackground,
		EnableLocks:              true,
		ExplicitDataCacheControl: o.ExplicitDataCache,
		ExtraCapabilities:        wantedCapabilities,
		DisabledCapabilities:     unwantedCapabilities,
		Logger:                   slog.NewLogLogger(o.Logger.Handler(), slog.LevelDebug),
		// A panic means a broken invariant, so let it crash the daemon.
		PanicHandler: func(v any) fuse.Status { panic(v) },
	}
}

// handshake is the result of INIT, the first request of a connection.
type handshake struct {
	settingsDir  string        // directory of the kernel's FUSE settings
	request      []byte        // the raw INIT request, kept for the handover
	capabilities atomic.Uint64 // fuse.CAP_ bits that both sides support; 0 before INIT
	// requestTimeout is how long the kernel waits for a reply before it aborts the connection. 0
	// means no timeout.
	requestTimeout time.Duration
}

// complete records the negotiated capabilities from go-fuse's reply to INIT. It also writes the
// request timeout into that reply, because go-fuse does not set one.
func (h *handshake) complete(reply []byte) {
	if native.Uint32(reply[4:]) != 0 || len(reply) < outHeaderSize+36 {
		return
	}
	body := reply[outHeaderSize:]
	capabilities := uint64(native.Uint32(body[12:])) | uint64(native.Uint32(body[32:]))<<32
	h.setRequestTimeout(capabilities, body)
	h.capabilities.Store(capabilities)
}

// AllowsDirectIOMmap reports whether the kernel permits shared mappings of files that are opened
// with FOPEN_DIRECT_IO, as it does since Linux 6.6.
func (l *Loop) AllowsDirectIOMmap() bool {
	return l.handshake.capabilities.Load()&fuse.CAP_DIRECT_IO_ALLOW_MMAP != 0
}

// finishHandshake completes the loop's setup after the reply to INIT has been written. It does
// nothing if INIT failed.
func (l *Loop) finishHandshake() {
	if l.handshake.capabilities.Load() == 0 {
		return
	}
	l.openDirectoryNotifier()
	l.handshake.warnOfTimeout(l.logger, l.mount.MountPoint())
	l.startNotifications()
}

// startNotifications starts sending queued cache invalidations to the kernel, and closes the
// channel returned by [Loop.Ready]. Both have to wait until the INIT handshake is complete.
func (l *Loop) startNotifications() {
	l.invalidations.Start()
	close(l.ready)
}

func (l *Loop) openDirectoryNotifier() {
	var err error
	l.directories, err = newDirectoryNotifier(l.device.fd, l.mount.AbortDescriptors())
	if err != nil {
		l.logger.Warn("cannot open a second FUSE device; if the daemon is killed, its clients may hang until the mount is aborted", "err", err)
	}
}
