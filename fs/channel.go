package fs

import (
	"sync"
	"syscall"
	"time"

	"github.com/lockfs/lockfs/fs/internal/feed"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
)

// A channel lets one process make many lock requests with one write(2), and read their outcomes
// from a feed. The manual's protocol.md describes it.
//
//	WRITE ──► requestFile ──► lock ──► backgroundOpen ──► handle ──► feed ──► READ
//	          splits lines    others ──► the lock's queue ──► a worker ──┘
//
// Each lock has an ordinary handle, which takes the same path as the open of an alias with the
// background option. Listings, fences, drains and reloads therefore treat it like any other. The
// kernel knows nothing of it, so the channel has to do what the kernel does for a descriptor:
//
//	resolve the path, and check the mount   channels.go, channel_dirs.go
//	keep the calls on one lock in order     channel_locks.go
//	close it when its process is gone       this file

const (
	// channelBytes is the client memory of a channel without directories and locks.
	channelBytes = 8<<10 + feed.FreeAnswerBytes

	// ownerCheckInterval is how often a channel looks whether its process or thread has ended. An
	// ordinary exit does not wait for that, because it closes the channel's descriptors. There is no
	// event for a thread's exit before Linux 6.9.
	ownerCheckInterval = 250 * time.Millisecond

	// maxDeliveryTime limits how long an exiting daemon waits for programs to read their answers.
	maxDeliveryTime = time.Second
)

type channel struct {
	channels *channels
	feed     *feed.Feed
	uid      uint32
	process  uint32 // 0 if the daemon cannot see it
	opens    openLane
	ended    chan struct{} // closed with mu held

	mu              sync.Mutex
	thread          uint32 // if not 0, the channel also ends with this thread
	dirs            map[uint32]attachedDir
	locks           map[uint64]*channelLock // by tag, until their release is requested
	readyLocks      []*channelLock          // those whose next request waits for a worker
	workerCount     int
	descriptorCount int
}

// checkSender returns an error unless the thread may make requests. A child that has inherited the
// descriptors must not touch its parent's locks. ch may be nil, for a channel that has ended.
func (ch *channel) checkSender(thread uint32) syscall.Errno {
	switch {
	case ch == nil || ch.isEnded():
		return syscall.EPIPE
	case ch.process != 0 && !process.HasThread(ch.process, thread):
		return syscall.EPERM
	}
	return 0
}

func (ch *channel) isEnded() bool {
	select {
	case <-ch.ended:
		return true
	default:
		return false
	}
}

func (ch *channel) bindToThread(thread uint32) {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	ch.thread = thread
}

// watchOwner ends the channel once its process or its thread has ended.
func (ch *channel) watchOwner() {
	ticker := time.NewTicker(ownerCheckInterval)
	defer ticker.Stop()
	stop := ch.channels.ctx.Done()
	for {
		select {
		case <-ch.ended:
			return
		case <-stop:
			return
		case <-ticker.C:
		}
		if ch.hasOwnerEnded() && ch.channels.work.Enter(stop) {
			ch.end()
			ch.channels.work.Leave()
		}
	}
}

// hasOwnerEnded is false while the process is exiting. Its FLUSH is yet to come, and a fence needs
// that to find its children.
func (ch *channel) hasOwnerEnded() bool {
	ch.mu.Lock()
	thread := ch.thread
	ch.mu.Unlock()
	if process.HasEnded(ch.process) {
		return true
	}
	return thread != 0 && !process.HasThread(ch.process, thread) && !process.IsEnding(ch.process)
}

// countDescriptor counts the descriptors for requests. There are no locks without one, because only
// its FLUSH tells of an exit in time for a fence. ch may be nil.
func (ch *channel) countDescriptor(by int) {
	if ch == nil {
		return
	}
	ch.mu.Lock()
	ch.descriptorCount += by
	shouldEnd := ch.descriptorCount == 0 && len(ch.locks) > 0
	ch.mu.Unlock()
	if shouldEnd {
		ch.end()
	}
}

// noteClose handles a FLUSH of a descriptor for requests. If the channel's process is exiting, it
// ends the channel and waits for the marks on its values. The locks are then free on every host once
// the process is gone, as a script expects after `kill; wait`. ch may be nil.
func (ch *channel) noteClose(c *lockd.Call) {
	if ch.checkSender(c.PID) != 0 || ch.process == 0 || !process.IsCertainlyExiting(c.PID) {
		return
	}
	handles := ch.listHandles()
	if ch.channels.host.HasFencedHolders() {
		for _, h := range handles {
			ch.channels.host.NoteClose(c, &h.lock, h.ino, nil)
		}
	}
	ch.end()
	for _, h := range handles {
		ch.channels.awaitPendingMark(c, h.ino)
	}
}

// listHandles returns the handles of the channel's locks, leaving out placeholders.
func (ch *channel) listHandles() (handles []*handle) {
	ch.mu.Lock()
	fileIDs := make([]uint64, 0, len(ch.locks))
	for _, l := range ch.locks {
		fileIDs = append(fileIDs, l.fileID)
	}
	ch.mu.Unlock()

	for _, id := range fileIDs {
		if h := ch.channels.handles.getHandle(id); h != nil && !h.isPlaceholder() {
			handles = append(handles, h)
		}
	}
	return handles
}

// end ends all locks as if their holder had been killed. It never blocks. ch may be nil.
func (ch *channel) end() {
	if ch == nil {
		return
	}
	ch.mu.Lock()
	if ch.isEnded() {
		ch.mu.Unlock()
		return
	}
	close(ch.ended)
	for number := range ch.dirs {
		ch.removeDir(number)
	}
	idleLocks := ch.abandonLocks()
	ch.mu.Unlock()

	// The feed ends first, so that no grant is read after the lock has passed on.
	ch.feed.End()
	ch.closeUnfinished(idleLocks...)
	ch.channels.remove(ch)
}

func (ch *channel) startWatching() {
	if ch.process != 0 {
		go ch.watchOwner()
	}
}
