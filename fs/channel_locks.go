package fs

import (
	"syscall"

	"github.com/lockfs/lockfs/fs/internal/requestline"
	"github.com/lockfs/lockfs/lockd"
)

// This file keeps the requests for each of a channel's locks in order. One that cannot wait for the
// cluster runs during the write, if it is its lock's only one. Workers run all others.

const (
	maxChannelWorkers = 512

	// These are amounts of client memory.
	channelLockBytes   = 128
	queuedRequestBytes = 256
	workerBytes        = 8 << 10

	// errTagInUse is never reported, because the answer would seem to be about the other lock.
	errTagInUse = syscall.ENOTUNIQ
)

// A channelLock is a request or a lock of a channel. channel.mu guards it.
type channelLock struct {
	fileID     uint64 // in the handle table; 0 while the lock is being requested, or if that failed
	gid        uint32 // of its requester
	isWritable bool   // see attachedDir
	// hasFailedSet makes the release mark the value, which does not reflect its holder's work.
	hasFailedSet bool
	// isBusy is set while a goroutine has the lock's turn, or the lock is in channel.readyLocks.
	isBusy bool
	queue  []requestline.Request // the requests that have not started
}

func (ch *channel) hasTag(tag uint64) bool {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	return ch.locks[tag] != nil
}

// startLock handles a lock request. If it fails, the tag stays free.
func (ch *channel) startLock(c *lockd.Call, r requestline.Request) syscall.Errno {
	l := &channelLock{isBusy: true}
	ch.mu.Lock()
	if ch.locks[r.Tag] != nil {
		ch.mu.Unlock()
		return errTagInUse
	}
	ch.locks[r.Tag] = l
	ch.mu.Unlock()

	d, ok := ch.findDir(c, r.Dir)
	fileID, errno := uint64(0), syscall.ENOENT
	if ok {
		fileID, errno = ch.open(c, r, d)
	}

	ch.mu.Lock()
	l.fileID = fileID
	l.gid = d.GID
	l.isWritable = d.IsWritable
	if errno != 0 && ch.locks[r.Tag] == l {
		delete(ch.locks, r.Tag)
	}
	ch.mu.Unlock()
	ch.endTurn(l)
	return errno
}

// open does what the open of the request's alias would do, and returns the ID of the handle.
func (ch *channel) open(sender *lockd.Call, r requestline.Request, d attachedDir) (fileID uint64, _ syscall.Errno) {
	if !r.Alias.Create && !ch.channels.isLockName(r.Name) {
		return 0, syscall.EINVAL
	}
	if uint64(len(r.Name)) > ch.channels.host.View().Limits().NameLen {
		return 0, syscall.ENAMETOOLONG
	}
	if err := ch.channels.host.Memory().Check(ch.uid, fileBytes+channelLockBytes+queuedOpenBytes); err != nil {
		return 0, errno(err, lockCall)
	}

	a := aliasNode{Alias: r.Alias, target: aliasTarget{dir: d.ino(), name: r.Name, uid: ch.uid}}
	a.FeedID = ch.feed.ID()
	a.Tag = r.Tag
	var flags uint32
	if d.IsWritable && r.Alias.Mode.Writes() {
		flags = syscall.O_RDWR
	}
	c := &lockd.Call{PID: ch.process, UID: ch.uid, GID: d.GID, Groups: d.Groups, Umask: sender.Umask, Park: sender.ParkOnce}
	return ch.channels.backgroundOpens.openForChannel(c, a, flags, &ch.opens)
}

// submit runs or queues a request for an existing lock.
func (ch *channel) submit(c *lockd.Call, r requestline.Request) syscall.Errno {
	ch.mu.Lock()
	l := ch.locks[r.Tag]
	if l == nil {
		ch.mu.Unlock()
		return syscall.ENXIO
	}
	if r.Verb == requestline.Release {
		delete(ch.locks, r.Tag)
	}

	isQuick := r.Verb == requestline.Cancel || (r.Verb == requestline.Release && !r.MarksValue && !l.hasFailedSet)
	hasTurn := !l.isBusy
	l.isBusy = true
	var errno syscall.Errno
	if !hasTurn || !isQuick {
		errno = ch.enqueue(l, r)
	}
	ch.mu.Unlock()

	if hasTurn && isQuick {
		ch.run(c, l, r)
	}
	if hasTurn {
		ch.endTurn(l)
	}
	return errno
}

// enqueue adds a request to its lock's queue. A user at the memory limit can still renew and release
// a lock. The caller must hold mu.
func (ch *channel) enqueue(l *channelLock, r requestline.Request) syscall.Errno {
	ledger := ch.channels.host.Memory()
	isExempt := r.Verb == requestline.Release || (len(l.queue) == 0 && len(r.Data) == 0)
	if !isExempt && ledger.Check(ch.uid, queuedSize(r)) != nil {
		return syscall.ENOMEM
	}
	ledger.Add(ch.uid, queuedSize(r))
	l.queue = append(l.queue, r)
	return 0
}

func queuedSize(r requestline.Request) int { return queuedRequestBytes + cap(r.Data) }

// endTurn passes a lock on to the workers if it has queued requests. If the channel has ended during
// the turn, it closes the lock instead.
func (ch *channel) endTurn(l *channelLock) {
	ch.mu.Lock()
	switch {
	case ch.isEnded():
		fileID := ch.abandonLock(l)
		ch.mu.Unlock()
		ch.closeUnfinished(fileID)
	case len(l.queue) == 0:
		l.isBusy = false
		ch.mu.Unlock()
	default:
		ch.readyLocks = append(ch.readyLocks, l)
		needsWorker := ch.countNewWorker()
		ch.mu.Unlock()
		if needsWorker && ch.channels.work.Enter(nil) {
			go ch.work()
		}
	}
}

// countNewWorker reports whether there is room for another worker. The caller must hold mu.
func (ch *channel) countNewWorker() bool {
	ledger := ch.channels.host.Memory()
	if ch.workerCount == maxChannelWorkers || (ch.workerCount > 0 && ledger.Check(ch.uid, workerBytes) != nil) {
		return false
	}
	ledger.Add(ch.uid, workerBytes)
	ch.workerCount++
	return true
}

// work runs the requests of the ready locks until there are none.
func (ch *channel) work() {
	defer ch.channels.work.Leave()
	for l := ch.takeReadyLock(); l != nil; l = ch.takeReadyLock() {
		for {
			r, ok := ch.takeRequest(l)
			if !ok {
				break
			}
			ch.run(&lockd.Call{PID: ch.process, UID: ch.uid, GID: l.gid}, l, r)
			ch.channels.host.Memory().Add(ch.uid, -queuedSize(r))
		}
	}
}

// takeReadyLock returns nil if the calling worker must exit.
func (ch *channel) takeReadyLock() *channelLock {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	if len(ch.readyLocks) == 0 {
		ch.readyLocks = nil
		ch.workerCount--
		ch.channels.host.Memory().Add(ch.uid, -workerBytes)
		return nil
	}
	l := ch.readyLocks[0]
	ch.readyLocks = ch.readyLocks[1:]
	return l
}

// takeRequest returns a lock's next request, or else ends the calling worker's turn.
func (ch *channel) takeRequest(l *channelLock) (_ requestline.Request, ok bool) {
	ch.mu.Lock()
	if ch.isEnded() {
		fileID := ch.abandonLock(l)
		ch.mu.Unlock()
		ch.closeUnfinished(fileID)
		return requestline.Request{}, false
	}
	defer ch.mu.Unlock()
	if len(l.queue) == 0 {
		l.queue = nil
		l.isBusy = false
		return requestline.Request{}, false
	}
	r := l.queue[0]
	l.queue = l.queue[1:]
	return r, true
}

// abandonLocks returns the handle IDs of an ended channel's idle locks, for closeUnfinished. The busy
// ones are closed at the end of their turns. The caller must hold mu.
func (ch *channel) abandonLocks() (fileIDs []uint64) {
	for _, l := range ch.locks {
		if !l.isBusy {
			fileIDs = append(fileIDs, ch.abandonLock(l))
		}
	}
	clear(ch.locks)
	return fileIDs
}

// abandonLock drops a lock's queued requests, and returns the ID of its handle. The caller must hold
// mu.
func (ch *channel) abandonLock(l *channelLock) (fileID uint64) {
	for _, r := range l.queue {
		ch.channels.host.Memory().Add(ch.uid, -queuedSize(r))
	}
	l.queue = nil
	return l.fileID
}
