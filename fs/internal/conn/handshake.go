package conn

import (
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// wantedCapabilities are requested in INIT in addition to those that go-fuse requests.
//
//   - ATOMIC_O_TRUNC: OPEN carries O_TRUNC. Without it a SETATTR without a handle follows the OPEN.
//   - DIRECT_IO_ALLOW_MMAP: permits mmap(MAP_SHARED) of files opened with FOPEN_DIRECT_IO.
//   - ASYNC_DIO: a read by io_uring(7) ends at the end of the value. Without it the kernel returns
//     the short read at once and leaves the file position unchanged, and io_uring fills the rest of
//     the buffer from there, with the beginning of the value again.
//   - READDIRPLUS_AUTO: the kernel sends READDIRPLUS, which go-fuse requests, only if the program
//     looks at the listed files.
//   - REQUEST_TIMEOUT: see requestTimeouts.
//
// Two capabilities of go-fuse's choice matter as well:
//
//   - PARALLEL_DIROPS: LOOKUP and READDIR of one directory may run at the same time.
//   - AUTO_INVAL_DATA (off with Options.ExplicitDataCache): before a cached read the kernel makes
//     sure that the attributes are valid. So cached pages are served no longer than attributes are,
//     and they are dropped when mtime or size has changed. Without it a page stays for ever, even
//     after the lease has expired.
const wantedCapabilities = fuse.CAP_ATOMIC_O_TRUNC | fuse.CAP_DIRECT_IO_ALLOW_MMAP | fuse.CAP_ASYNC_DIO | fuse.CAP_READDIRPLUS_AUTO |
	fuse.CAP_REQUEST_TIMEOUT

// unwantedCapabilities are turned off, because go-fuse would otherwise request them.
const unwantedCapabilities = fuse.CAP_PASSTHROUGH | fuse.CAP_NO_OPEN_SUPPORT | fuse.CAP_NO_OPENDIR_SUPPORT

// maxBackground is how many background requests the kernel may have in flight. It is the largest
// possible number: RELEASE is a background request, and those above the limit wait in a queue of
// their own, where a later lock request overtakes them. A process that closes 100 descriptors and
// then tries one of their locks would find it held.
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
		// a broken invariant ends the daemon
		PanicHandler: func(v any) fuse.Status { panic(v) },
	}
}

// handshake is the result of INIT, the first request of a connection.
type handshake struct {
	settingsDir  string        // directory of the kernel's FUSE settings
	request      []byte        // INIT, for the next daemon
	capabilities atomic.Uint64 // fuse.CAP_ bits that both sides support; 0 before INIT
	// the kernel aborts the connection if a request is not answered in this time; 0: never
	requestTimeout time.Duration
}

// complete reads the capabilities from the reply to INIT, and adds to it what go-fuse leaves out.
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

// finishHandshake runs after the reply to INIT was written.
func (l *Loop) finishHandshake() {
	if l.handshake.capabilities.Load() == 0 {
		return
	}
	l.openDirectoryNotifier()
	l.handshake.warnOfTimeout(l.logger, l.mount.MountPoint())
	l.startNotifications()
}

// startNotifications begins the invalidations. From here on the daemon itself may use the mount.
func (l *Loop) startNotifications() {
	l.invalidations.Start()
	close(l.ready)
}

func (l *Loop) openDirectoryNotifier() {
	var err error
	l.directories, err = newDirectoryNotifier(l.device.fd)
	if err != nil {
		l.logger.Warn("cannot prepare for a killed daemon: its clients may then hang until the mount is aborted", "err", err)
	}
}
