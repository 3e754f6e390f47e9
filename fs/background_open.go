package fs

import (
	"container/list"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
)

// This file implements the background alias option, as in KEY@ex,create,async,background.
//
// Creating a file takes a commit. If the OPEN waited for that, a program would need a thread for
// each request in flight. Instead, the OPEN returns a placeholder: a handle without a file, which
// looks like a waiting request. A goroutine then creates the file, requests its lock through a new
// handle, and puts that handle in the placeholder's place. So a handle's file never changes.

// maxTryLockDelay limits how long a try-lock waits for earlier opens and closes of its name. They
// take that long only during an outage.
const maxTryLockDelay = 5 * time.Second

// A backgroundOpen is an OPEN that has been answered, but has not requested its lock yet.
type backgroundOpen struct {
	opens    *backgroundOpens
	in       fuse.OpenIn
	alias    aliasNode
	openedAt time.Duration

	// The opener's thread may exit or change its groups or umask, so these are read during the OPEN.
	process  uint32
	groups   []uint32
	umask    uint32
	hasUmask bool // false if the directory had no use for it

	placeholder *handle
	fileID      uint64 // in the handle table

	lane *openLane // nil unless the open is a channel's request

	// The fields below belong to backgroundOpens.
	lanePosition *list.Element // set while the open waits for room in its lane
	laneTimer    *time.Timer   // ends that wait, if the open has a timeout
	position     *list.Element
	turn         chan struct{} // closed once no earlier open of the name is left
	stop         chan struct{} // closed to interrupt the goroutine
}

// start requests the lock, or else leaves that to a goroutine. It returns the ID of the handle.
func (b *backgroundOpen) start(c *lockd.Call) (fileID uint64, _ syscall.Errno) {
	if !b.opens.host.HasCapacityForLocks(c.UID, b.opens.countOf(c.UID)+1) {
		return 0, syscall.ENOLCK
	}

	b.openedAt = b.opens.host.Now()
	if ino := b.findReadyFile(c); ino != 0 {
		h, errno := b.requestLock(c, ino, 0)
		if errno == 0 {
			fileID = b.opens.handles.add(h, c.UID)
			b.joinFeed(h)
		}
		if errno != syscall.ESTALE {
			return fileID, errno
		}
	}

	if b.process == 0 {
		b.process = process.Tgid(c.PID)
	}
	b.groups = b.opens.permissions.VisibilityOf(c).User.ListGroups()
	if dir := b.opens.node(b.alias.target.dir); dir != nil && permission.NeedsUmask(dir) {
		b.umask = permission.UmaskOf(c)
		b.hasUmask = true
	}
	b.placeholder = b.opens.newPlaceholder(&b.in)
	b.fileID = b.opens.handles.add(b.placeholder, c.UID)
	b.joinFeed(b.placeholder)
	b.opens.add(b)
	return b.fileID, 0
}

// findReadyFile returns the inode number of the file if its lock can be requested right away, and
// otherwise 0.
func (b *backgroundOpen) findReadyFile(c *lockd.Call) uint64 {
	t := b.alias.target
	v := b.opens.host.View()
	dir := v.Node(t.dir)
	n := b.opens.creator.findTarget(&b.in.InHeader, t)
	if b.opens.isLockName(t.name) {
		n = dir
	}
	switch {
	case n == nil, dir == nil, !b.opens.permissions.MaySearch(c, dir):
		return 0
	case b.opens.hasTarget(t), v.MayBeEphemeral(n) && b.opens.host.HasMissedKey(t.dir, t.name):
		return 0
	case b.alias.keepsFileIn(dir) && n.IsKeyFile():
		return 0
	}
	return n.Ino
}

// run makes the open's request and publishes the result, unless stop is closed first.
func (b *backgroundOpen) run(stop <-chan struct{}) {
	h, errno := b.createAndRequest(stop)
	switch errno {
	case 0:
		b.replacePlaceholder(h)
	case syscall.EINTR: // withdrawn, or paused for a reload
	default:
		b.opens.finish(b, func() { b.placeholder.Notice(b.failureNotice(errno)) })
	}
}

// createAndRequest is the counterpart of openCreatingAlias.
func (b *backgroundOpen) createAndRequest(stop <-chan struct{}) (*handle, syscall.Errno) {
	if errno := b.await(stop, b.turn); errno != 0 {
		return nil, errno
	}
	for attempt := 1; !b.isTryLock() || attempt <= maxTryLockAttempts; attempt++ {
		select {
		case <-stop:
			return nil, syscall.EINTR
		default:
		}
		timeout := creationTimeout(b.remainingWait(), !b.isTryLock())
		ino, isNew, errno := b.opens.creator.findOrCreate(b.call(stop), &b.in, b.alias, timeout)
		if errno == 0 {
			errno = b.await(stop, b.opens.hostMounts.pendingOps.DoneOf(ino))
		}
		if errno != 0 {
			return nil, errno
		}

		var proven permission.Set
		if isNew {
			proven = permission.All
		}
		h, errno := b.requestLock(b.call(stop), ino, proven)
		if errno == syscall.ESTALE {
			continue
		}
		if errno != 0 && isNew {
			b.opens.ephemeral.deleteIfUnlocked(ino)
		}
		return h, errno
	}
	return nil, syscall.EAGAIN
}

// await waits for a step that precedes the request, within the request's timeout. done may be nil.
func (b *backgroundOpen) await(stop, done <-chan struct{}) syscall.Errno {
	if done == nil {
		return 0
	}
	select {
	case <-done:
		return 0
	default:
	}

	limit := creationTimeout(b.remainingWait(), true)
	if b.isTryLock() {
		limit = maxTryLockDelay
	}
	select {
	case <-done:
		return 0
	case <-stop:
		return syscall.EINTR
	case <-time.After(limit):
		return b.timeoutErrno()
	}
}

// timeoutErrno is the error of an open that has run out of time before it could request its lock.
func (b *backgroundOpen) timeoutErrno() syscall.Errno {
	if b.isTryLock() {
		return syscall.EIO
	}
	return syscall.ETIMEDOUT
}

// requestLock returns a new handle that has requested the lock on a file. ESTALE means that the file
// is gone, or that an operation is pending on it; see countOpen.
func (b *backgroundOpen) requestLock(c *lockd.Call, ino uint64, proven permission.Set) (*handle, syscall.Errno) {
	b.opens.openNodes.Add(ino, c.UID, b.in.Flags&syscall.O_ACCMODE != syscall.O_RDONLY)
	h := b.opens.handleParts.newHandle(ino, openingOf(&b.in, b.openedAt))
	h.lock.Opener = c.PID
	h.ownMode = true

	o := b.alias.openRequest()
	o.ino = ino
	o.wait = b.remainingWait()
	o.kernelChecked = proven
	if err := b.opens.opener.requestWithoutWaiting(c, h, o, b.isTryLock()); err != nil {
		h.close()
		return nil, errno(err, lockCall)
	}

	b.opens.emptyFiles.takeCreation(ino)
	b.opens.opener.bindAlias(h, o.aliasFile)
	b.opens.staleSizes.FileOpened(b.in.NodeId)
	b.opens.opener.applyOptions(h, o)
	return h, 0
}

// replacePlaceholder makes the program's descriptor refer to h, or closes h if the program has given
// up. The feed and the pollers hear of a grant only afterward, so they never find the placeholder.
func (b *backgroundOpen) replacePlaceholder(h *handle) {
	isReplaced := false
	b.opens.finish(b, func() { isReplaced = b.opens.handles.replace(b.fileID, h) })
	if !isReplaced {
		b.opens.writer.setInvalidatesAtClose(h, false)
		h.close()
		return
	}

	b.joinFeed(h)
	if key := b.opens.notices.pollKey(b.placeholder); key != 0 {
		b.opens.notices.notePoll(h, key, conn.PollScheduleNotify)
		b.opens.notices.wakePollers(h)
	}
	b.placeholder.close()
}

// joinFeed adds a handle to the open's feed, if any, and reports an outcome that has already arrived.
func (b *backgroundOpen) joinFeed(h *handle) {
	if b.alias.FeedID == 0 {
		return
	}
	topic := b.opens.notices.joinFeed(h, b.alias.FeedID, b.alias.Tag, b.alias.Blocking)
	if topic != nil && b.opens.notices.hasOutcome(h) {
		topic.NoteChange()
	}
}

func (b *backgroundOpen) failureNotice(errno syscall.Errno) notice.Notice {
	return notice.Notice{Kind: notice.Failed, Time: time.Now(), Mode: queue.None, Wanted: b.alias.Mode, Err: errno}
}

// call describes the opener. Its process stands in for a thread that has exited.
func (b *backgroundOpen) call(stop <-chan struct{}) *lockd.Call {
	c := &lockd.Call{PID: b.in.Pid, UID: b.in.Uid, GID: b.in.Gid, Cancel: stop}
	c.Groups = append([]uint32{c.GID}, b.groups...)
	if b.hasUmask {
		c.Umask = func() uint32 { return b.umask }
	}
	if c.PID != b.process && process.Tgid(c.PID) != b.process {
		c.PID = b.process
	}
	return c
}

func (b *backgroundOpen) isTryLock() bool {
	return b.alias.Wait < 0 || b.in.Flags&syscall.O_NONBLOCK != 0
}

func (b *backgroundOpen) remainingWait() time.Duration {
	age := b.opens.host.Now() - b.openedAt
	return remainingWait(b.alias.Wait, time.Now().Add(-age))
}

func (b *backgroundOpen) export() BackgroundOpenHandover {
	x := BackgroundOpenHandover{
		FileID: b.fileID, Flags: b.in.Flags, GID: b.in.Gid, Process: b.process, Groups: b.groups,
		Umask: b.umask, HasUmask: b.hasUmask,
	}
	if b.lane != nil {
		x.ChannelAlias = new(exportAlias(b.alias))
	}
	return x
}

// patienceInLane returns how much longer an open with a timeout may wait for room. A try-lock waits
// as long as its lane moves. The caller must hold mu.
func (b *backgroundOpen) patienceInLane() time.Duration {
	since, limit := b.openedAt, b.alias.Wait
	if b.isTryLock() {
		since, limit = max(b.openedAt, b.lane.movedAt), maxTryLockDelay
	}
	return limit - (b.opens.host.Now() - since)
}

func (b *backgroundOpen) leaveLaneQueue() {
	b.lane.queue.Remove(b.lanePosition)
	b.lanePosition = nil
	if b.laneTimer != nil {
		b.laneTimer.Stop()
	}
	b.opens.host.Memory().Add(b.in.Uid, -queuedOpenBytes)
}

func (b *backgroundOpen) isAdmitted() bool { return b.lanePosition == nil }
