package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd"
)

// An openFile is what a handle ID refers to. There is one type for each kind:
//
//	handle          a file or a lock of the tree
//	dirHandle       a directory of the tree
//	fixedListing    a directory of .lockfs
//	generatedFile   a file whose contents the daemon generates, such as name@events
//	feedFile        a feed, which reports the outcomes of many requests
//	requestFile     the requests of a channel
//	memberFile      the registration of a member
//
// A kind serves further requests by implementing the other interfaces in this file.
type openFile interface {
	// fixedBytes returns the part of the file's memory use that stays constant until RELEASE.
	fixedBytes() int
	// release closes a file that has left the handle table. id is the ID that it had there, or 0.
	release(id uint64)
	// export returns the file's state for a reload, without the ID and UID fields. noticesByUser
	// counts the notices that have been exported so far.
	export(noticesByUser map[uint32]int) FileHandover
}

// A readableFile is any open file other than a directory.
type readableFile interface {
	openFile
	read(cancel <-chan struct{}, in *fuse.ReadIn, buf []byte) (int, fuse.Status)
	// poll returns the events that poll(2) reports. kh and flags are for
	// [conn.PollWaiters.NotePoll].
	poll(kh uint64, flags uint32) uint32
}

type writableFile interface {
	write(cancel <-chan struct{}, in *fuse.WriteIn, data []byte) (uint32, fuse.Status)
}

// A flushedFile has something to do at each close(2), and not only at the last one.
type flushedFile interface {
	flush(cancel <-chan struct{}, in *fuse.FlushIn) fuse.Status
}

// A listedFile is an open directory.
type listedFile interface {
	readDir(in *fuse.ReadIn, add addEntry) fuse.Status
}

// A lockingFile can hold a lock through ioctl(2).
type lockingFile interface {
	// handleForIoctl returns the handle that an ioctl operates on, or nil if the file does not
	// support it.
	handleForIoctl(c *lockd.Call, cmd uint32) (*handle, syscall.Errno)
}

// A cachedFile has contents in the kernel's caches that do not expire with the lease.
type cachedFile interface {
	noteSessionLoss()
}

// A feedReporter may report to a feed, which a reload can import after it.
type feedReporter interface {
	rejoinFeed(x *FileHandover)
}

// A resumedFile has work to take up once the new daemon serves the mount. The previous daemon may
// have missed some wakeups while it was stopping, so that includes waking its pollers.
type resumedFile interface {
	resume()
}

// Handlers ask for these interfaces at run time, so a method with the wrong signature would go
// unnoticed.
var (
	_ = []readableFile{(*handle)(nil), (*generatedFile)(nil), (*feedFile)(nil), (*requestFile)(nil), (*memberFile)(nil)}
	_ = []writableFile{(*handle)(nil), (*generatedFile)(nil), (*requestFile)(nil), (*memberFile)(nil)}
	_ = []flushedFile{(*handle)(nil), (*requestFile)(nil)}
	_ = []listedFile{(*dirHandle)(nil), (*fixedListing)(nil)}
	_ = []lockingFile{(*handle)(nil), (*dirHandle)(nil)}
	_ = []cachedFile{(*handle)(nil), (*dirHandle)(nil)}
	_ = []feedReporter{(*handle)(nil), (*generatedFile)(nil)}
	_ = []resumedFile{(*handle)(nil), (*generatedFile)(nil), (*memberFile)(nil)}
)
