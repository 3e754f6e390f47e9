package fs

import (
	"context"
	"maps"
	"slices"
	"sync"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/feed"
	"github.com/lockfs/lockfs/fs/internal/pause"
	"github.com/lockfs/lockfs/fs/internal/requestline"
	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/process"
)

// channels holds the channels of a mount.
type channels struct {
	*core
	backgroundOpens *backgroundOpens
	freshness       *freshness
	locks           *fileLocks
	notices         *lockNotices
	writer          *valueWriter

	// work counts the channels' workers, and the ends that no request has caused. A reload waits for
	// them, so it never has to hand over a request in progress.
	work pause.Gate

	mu     sync.Mutex
	byFeed map[*feed.Feed]*channel
}

func (t *channels) newChannel(file *feed.Feed, uid, process uint32) *channel {
	return &channel{
		channels: t, feed: file, uid: uid, process: process, ended: make(chan struct{}),
		dirs: make(map[uint32]attachedDir), locks: make(map[uint64]*channelLock),
	}
}

// find returns a feed's channel, or nil.
func (t *channels) find(file *feed.Feed) *channel {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.byFeed[file]
}

// findOfSender returns the channel with that feed ID that belongs to a thread's process, or nil.
func (t *channels) findOfSender(feedID uint64, thread uint32) *channel {
	for _, ch := range t.all() {
		if ch.feed.ID() == feedID && ch.process != 0 && ch.checkSender(thread) == 0 {
			return ch
		}
	}
	return nil
}

// add registers a channel, unless its feed has one already, and returns the feed's channel.
func (t *channels) add(ch *channel) *channel {
	t.mu.Lock()
	defer t.mu.Unlock()
	if earlier := t.byFeed[ch.feed]; earlier != nil {
		return earlier
	}
	if t.byFeed == nil {
		t.byFeed = make(map[*feed.Feed]*channel)
	}
	t.byFeed[ch.feed] = ch
	t.host.Memory().Add(ch.uid, channelBytes)
	return ch
}

func (t *channels) remove(ch *channel) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.byFeed, ch.feed)
	t.host.Memory().Add(ch.uid, -channelBytes)
}

func (t *channels) all() []*channel {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Collect(maps.Values(t.byFeed))
}

// watchAll starts to watch the owners of the channels that a reload has imported.
func (t *channels) watchAll() {
	for _, ch := range t.all() {
		ch.startWatching()
	}
}

// awaitDelivery lets programs read their last answers, before the mount is closed.
func (t *channels) awaitDelivery() {
	ctx, cancel := context.WithTimeout(context.Background(), maxDeliveryTime)
	defer cancel()
	for _, ch := range t.all() {
		ch.feed.AwaitDelivery(ctx)
	}
}

// stop waits for the workers, and starts no more. The mount must serve no further requests.
func (t *channels) stop() {
	_ = t.work.Pause(context.Background()) // it fails only if the context ends
}

// pause waits for the workers, and holds back new ones until resume.
func (t *channels) pause(ctx context.Context) error { return t.work.Pause(ctx) }

func (t *channels) resume() { t.work.Resume() }

// laneOf returns the lane of a user's channel, for an open that a reload has handed over.
func (t *channels) laneOf(uid uint32, feedID uint64) *openLane {
	return &t.find(t.findFeed(uid, feedID)).opens
}

// A program reaches its channel through the alias DIR/.lock@nl,feed=ID,dir=N, which is a directory.
// If it were a file, each write(2) would raise IN_MODIFY on DIR. A watcher that takes a shared lock
// after each event would then never come to rest.
//
// Opening the file "requests" in it attaches DIR, and returns a descriptor for requests. Any other
// name in it is a request itself, for a read-only bind mount, where nothing can be opened for writing.

const requestsName = "requests"

// openFeed handles the OPEN of name@events,feed=ID.
func (t *channels) openFeed(in *fuse.OpenIn, id uint64, out *fuse.OpenOut) fuse.Status {
	file, errno := t.feeds.Open(feed.Key{UID: in.Uid, ID: id})
	if errno != 0 {
		return fuse.Status(errno)
	}
	return t.addUnflushedFile(in, &feedFile{t, file}, out)
}

// openRequests handles the OPEN of a file in a channel's directory.
func (t *channels) openRequests(in *fuse.OpenIn, a aliasNode, out *fuse.OpenOut) fuse.Status {
	c := t.channelCall(&in.InHeader)
	ch, errno := t.findOrStart(c, a.FeedID)
	if errno == syscall.ENXIO && a.target.name != requestsName {
		// As with a descriptor, a process that has changed its user can still use its locks.
		ch = t.findOfSender(a.FeedID, c.PID)
		if ch != nil {
			errno = 0
		}
	}
	if errno != 0 {
		return fuse.Status(errno)
	}

	if a.target.name != requestsName {
		if !ch.feed.HasRoomForAnswers() {
			return fuse.EAGAIN
		}
		// Add the descriptor first, because the OPEN must not fail once the request was made.
		st := t.addUnflushedFile(in, newGeneratedFile(t.core, t.freshness, &virtualfile.Text{}), out)
		if st == fuse.OK {
			ch.handleLine(c, requestline.Line{Text: []byte(a.target.name)})
		}
		return st
	}

	access := in.Flags & syscall.O_ACCMODE
	if access > syscall.O_RDWR { // even a read-only mount lets this through
		return fuse.EINVAL
	}
	isWritable := access != syscall.O_RDONLY && !t.options.Restrictions.ReadOnly
	if errno := ch.attach(c, a, isWritable); errno != 0 {
		return fuse.Status(errno)
	}
	ch.countDescriptor(1)
	// A stream has no offset, which would otherwise grow past RLIMIT_FSIZE.
	out.OpenFlags = fuse.FOPEN_DIRECT_IO | fuse.FOPEN_STREAM
	return t.addFile(in, t.newRequestFile(ch, in.Uid), out)
}

// findOrStart returns the channel of a feed. A new one belongs to the calling process.
func (t *channels) findOrStart(c *lockd.Call, feedID uint64) (*channel, syscall.Errno) {
	file := t.findFeed(c.UID, feedID)
	if file == nil || file.IsEnded() {
		return nil, syscall.ENXIO
	}
	if ch := t.find(file); ch != nil {
		return ch, ch.checkSender(c.PID)
	}

	if err := t.host.Memory().Check(c.UID, channelBytes); err != nil {
		return nil, errno(err, lockCall)
	}
	ch := t.add(t.newChannel(file, c.UID, process.Tgid(c.PID)))
	ch.startWatching()
	return ch, 0
}

func (t *channels) newRequestFile(ch *channel, uid uint32) *requestFile {
	return &requestFile{writeOnlyFile: writeOnlyFile{t.freshness}, channels: t, channel: ch, charge: memory.Charge{UID: uid}}
}
