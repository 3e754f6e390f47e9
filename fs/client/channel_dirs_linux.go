package client

import (
	"container/list"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/lockfile"
	"github.com/lockfs/lockfs/lockd/boottime"
)

// maxAttachments limits the directories of a channel, which count as its user's memory in the daemon.
const maxAttachments = 1024

// maxLinkAge is how long a path with a symbolic link stays attached. The daemon cannot tell when the
// link gets a new target.
const maxLinkAge = time.Second

// An attachment is a directory that a channel's requests can name by its number.
type attachment struct {
	channel  *channel
	path     string
	number   uint32        // never reused
	position *list.Element // in channel.dirs, or nil once it is detached
	expiry   time.Time     // zero unless the path has a symbolic link
}

// A mountID tells bind mounts apart from Linux 5.8 on, so that a channel keeps only its own one busy.
type mountID struct{ device, mount uint64 }

// A channelRegistry has the channels of the process.
type channelRegistry struct {
	mu      sync.Mutex // may be taken under channel.mu
	byMount map[mountID]*channel
	opening map[mountID]chan struct{} // closed when an attempt to open the mount's channel has ended
	byPath  map[string]*attachment
}

var channels = channelRegistry{
	byMount: map[mountID]*channel{},
	opening: map[mountID]chan struct{}{},
	byPath:  map[string]*attachment{},
}

// find returns nil unless the directory is attached. The caller must not hold channel.mu.
func (r *channelRegistry) find(path string) *attachment {
	r.mu.Lock()
	a := r.byPath[path]
	r.mu.Unlock()
	if a != nil && !a.expiry.IsZero() && time.Now().After(a.expiry) {
		a.detach()
		return nil
	}
	return a
}

// retire makes later attachments use a new channel. The locks of c are not affected.
func (r *channelRegistry) retire(c *channel) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byMount[c.mount] == c {
		delete(r.byMount, c.mount)
	}
}

var errChannelEnded = errors.New("the channel has ended")

// attach attaches a directory to the channel of its mount, which it opens if necessary. It can wait
// for the cluster.
func (r *channelRegistry) attach(path string) (*attachment, error) {
	const maxRefusals = 3
	for refusals := 0; refusals < maxRefusals; {
		if a := r.find(path); a != nil {
			return a, nil
		}
		mount, err := findMountID(path)
		if err != nil {
			return nil, err
		}

		var a *attachment
		c := r.awaitChannel(mount)
		if c == nil {
			a, err = r.openChannel(mount, path)
			r.endOpening(mount)
		} else if a = r.find(path); a == nil {
			a, err = c.attach(path)
		}
		switch {
		case errors.Is(err, errChannelEnded):
		case errors.Is(err, unix.ENXIO), errors.Is(err, unix.EPIPE): // another daemon, or another user
			refusals++
			if c != nil {
				r.retire(c)
			}
		default:
			return a, err
		}
	}
	return nil, unix.ECONNABORTED
}

func findMountID(path string) (mountID, error) {
	return retryInterrupted(func() (mountID, error) {
		var st unix.Statx_t
		err := unix.Statx(unix.AT_FDCWD, path, unix.AT_STATX_DONT_SYNC, unix.STATX_MNT_ID, &st)
		return mountID{device: unix.Mkdev(st.Dev_major, st.Dev_minor), mount: st.Mnt_id}, err
	})
}

// awaitChannel returns the channel of a mount. If it returns nil, the caller must try to open one, and
// then call endOpening. Others wait for that, so that a crowd of first requests needs few descriptors.
func (r *channelRegistry) awaitChannel(mount mountID) *channel {
	for {
		r.mu.Lock()
		c, opened := r.byMount[mount], r.opening[mount]
		if c == nil && opened == nil {
			r.opening[mount] = make(chan struct{})
		}
		r.mu.Unlock()
		if opened == nil {
			return c
		}
		<-opened
	}
}

func (r *channelRegistry) endOpening(mount mountID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	close(r.opening[mount])
	delete(r.opening, mount)
}

// openChannel starts a channel with its first directory.
func (r *channelRegistry) openChannel(mount mountID, path string) (*attachment, error) {
	c := &channel{
		mount:     mount,
		feedID:    1 + rand.Uint64N(math.MaxInt64),
		hasOutput: make(chan struct{}, 1),
		locks:     map[uint64]*channelLock{},
		lastDir:   1,
	}
	feed, err := lockfile.OpenExisting(fmt.Sprintf("%s/%s@events,feed=%d", path, directoryName, c.feedID), 0)
	if err != nil {
		return nil, err
	}
	files, err := openRequestFiles(c.aliasOf(path, c.lastDir))
	if err != nil {
		unix.Close(feed)
		return nil, err
	}
	c.isReadOnly = files.isReadOnly()
	expiry := findLinkExpiry(path)

	c.mu.Lock()
	defer c.mu.Unlock()
	go c.readFeed(feed)
	go c.writeRequests(files)
	r.add(c)
	return c.addAttachment(path, c.lastDir, expiry), nil
}

// findLinkExpiry returns the expiry of a new attachment. It can wait for the cluster.
func findLinkExpiry(path string) time.Time {
	if resolved, err := filepath.EvalSymlinks(path); err == nil && resolved == path {
		return time.Time{}
	}
	return time.Now().Add(maxLinkAge)
}

func (r *channelRegistry) add(c *channel) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.byMount[c.mount] = c
}

func (c *channel) aliasOf(path string, number uint32) string {
	return fmt.Sprintf("%s/%s@nl,feed=%d,dir=%d", path, directoryName, c.feedID, number)
}

// attach returns ENXIO if the directory needs another channel.
func (c *channel) attach(path string) (*attachment, error) {
	c.mu.Lock()
	c.lastDir++
	number := c.lastDir
	c.lastUsedAt = boottime.Now()
	c.mu.Unlock()
	if number == 0 { // the numbers are used up
		return nil, unix.ENXIO
	}

	fd, isReadOnly, err := openRequests(c.aliasOf(path, number))
	if err != nil {
		return nil, err
	}
	unix.Close(fd)
	if c.isReadOnly && !isReadOnly {
		return nil, unix.ENXIO
	}
	expiry := findLinkExpiry(path)

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.hasEnded {
		return nil, errChannelEnded
	}
	return c.addAttachment(path, number, expiry), nil
}

// addAttachment records a directory that the daemon has attached. The caller must hold mu.
func (c *channel) addAttachment(path string, number uint32, expiry time.Time) *attachment {
	a := &attachment{channel: c, path: path, number: number, expiry: expiry}
	a.position = c.dirs.PushBack(a)
	c.lastUsedAt = boottime.Now()
	if c.dirs.Len() > maxAttachments {
		c.dirs.Front().Value.(*attachment).remove()
	}

	channels.mu.Lock()
	defer channels.mu.Unlock()
	channels.byPath[path] = a
	return a
}

// detach forgets a directory whose path may now lead elsewhere.
func (a *attachment) detach() {
	a.channel.mu.Lock()
	defer a.channel.mu.Unlock()
	if a.position != nil {
		a.remove()
	}
}

// remove detaches the directory, behind the requests for it that are queued already. The caller must
// hold channel.mu.
func (a *attachment) remove() {
	c := a.channel
	c.dirs.Remove(a.position)
	a.position = nil
	c.startLine("detach dir=", uint64(a.number))
	c.endLine()

	channels.mu.Lock()
	defer channels.mu.Unlock()
	if channels.byPath[a.path] == a {
		delete(channels.byPath, a.path)
	}
}
