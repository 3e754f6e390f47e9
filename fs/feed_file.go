package fs

import (
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/feed"
)

// A feedFile is an open name@events,feed=ID; see package feed. Closing it ends its channel, if any.
type feedFile struct {
	channels *channels
	feed     *feed.Feed
}

// read reports outcomes. A new holder must not find stale data in the kernel's caches, so a grant
// waits for them. Other replies don't, because that can take seconds in a partition.
func (ff *feedFile) read(cancel <-chan struct{}, in *fuse.ReadIn, buf []byte) (int, fuse.Status) {
	if isPageRead(in) { // see generatedFile.read
		return 0, fuse.EINVAL
	}
	n, errno := ff.feed.Read(ff.channels.call(&in.InHeader, cancel), 0, buf)
	if feed.HasSuccess(buf[:n]) {
		ff.channels.freshness.awaitKernel(&in.InHeader, cancel)
	}
	return n, fuse.Status(errno)
}

func (ff *feedFile) poll(kh uint64, flags uint32) uint32 { return ff.feed.Poll(kh, flags) }

func (ff *feedFile) fixedBytes() int { return fileBytes + ff.feed.FixedBytes() }

func (ff *feedFile) release(uint64) {
	ff.channels.find(ff.feed).end()
	ff.feed.Release()
}

func (ff *feedFile) export(map[uint32]int) FileHandover {
	return FileHandover{Feed: ff.channels.exportFeed(ff.feed)}
}
