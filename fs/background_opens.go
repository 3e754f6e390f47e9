package fs

import (
	"container/list"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
)

const (
	// backgroundOpenBytes is the memory charged for a backgroundOpen, most of it its goroutine's stack.
	backgroundOpenBytes = 8 << 10
	queuedOpenBytes     = 768 // for one that waits for room in its lane

	maxLaneWidth = 1024
	// A lane widens only while its user has this many times its memory left.
	laneMemoryRatio = 8
)

// backgroundOpens holds a mount's background opens until they have requested their locks. Those
// for the same name take turns, so that they join the lock's queue in the order of their OPENs.
type backgroundOpens struct {
	*core
	creator     *fileCreator
	emptyFiles  *emptyFiles
	ephemeral   *ephemeralFiles
	handleParts *handleParts
	notices     *lockNotices
	opener      *fileOpener
	writer      *valueWriter

	mu         sync.Mutex
	byFileID   map[uint64]*backgroundOpen
	byTarget   map[aliasTarget]*list.List // of *backgroundOpen, oldest first
	userCounts map[uint32]int
	isPaused   bool
	running    sync.WaitGroup
}

// An openLane limits how many of a channel's opens have a goroutine, because one write can bring
// thousands. They get one in the order of their arrival. backgroundOpens.mu guards it.
type openLane struct {
	width   int           // the number of opens that have a goroutine, unless those are paused
	queue   list.List     // of *backgroundOpen
	movedAt time.Duration // when the latest open got its goroutine
}

// add registers an open, and starts it unless a reload is in progress.
func (s *backgroundOpens) add(b *backgroundOpen) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byFileID == nil {
		s.byFileID = make(map[uint64]*backgroundOpen)
		s.byTarget = make(map[aliasTarget]*list.List)
		s.userCounts = make(map[uint32]int)
	}

	b.turn = make(chan struct{})
	if s.byTarget[b.alias.target] == nil {
		s.byTarget[b.alias.target] = list.New()
		close(b.turn)
	}
	b.position = s.byTarget[b.alias.target].PushBack(b)
	s.byFileID[b.fileID] = b
	s.userCounts[b.in.Uid]++
	if b.lane == nil {
		s.admit(b)
		return
	}
	b.lanePosition = b.lane.queue.PushBack(b)
	s.host.Memory().Add(b.in.Uid, queuedOpenBytes)
	s.fillLane(b.lane)
	if !b.isAdmitted() && b.alias.Wait != 0 {
		b.laneTimer = time.AfterFunc(b.patienceInLane(), func() { s.expireInLane(b) })
	}
}

// expireInLane fails an open that has waited for room for too long.
func (s *backgroundOpens) expireInLane(b *backgroundOpen) {
	const reloadPollInterval = 100 * time.Millisecond
	s.mu.Lock()
	defer s.mu.Unlock()
	if b.isAdmitted() {
		return
	}
	if patience := b.patienceInLane(); patience > 0 || s.isPaused {
		b.laneTimer.Reset(max(patience, reloadPollInterval))
		return
	}
	b.placeholder.Notice(b.failureNotice(b.timeoutErrno()))
	s.remove(b)
}

// admit charges an open for its goroutine, and starts that. The caller must hold mu.
func (s *backgroundOpens) admit(b *backgroundOpen) {
	s.host.Memory().Add(b.in.Uid, backgroundOpenBytes)
	if !s.isPaused {
		s.start(b)
	}
}

// fillLane admits as many queued opens as there is room for. Near the user's memory limit it admits
// fewer, down to one, and so leaves most of what is free to further requests. The caller must hold mu.
func (s *backgroundOpens) fillLane(lane *openLane) {
	for lane.queue.Len() > 0 && lane.width < maxLaneWidth {
		b := lane.queue.Front().Value.(*backgroundOpen)
		if lane.width > 0 && s.host.Memory().Check(b.in.Uid, laneMemoryRatio*lane.width*backgroundOpenBytes) != nil {
			return
		}
		b.leaveLaneQueue()
		lane.width++
		lane.movedAt = s.host.Now()
		s.admit(b)
	}
}

// start runs an open in a goroutine. The caller must hold mu.
func (s *backgroundOpens) start(b *backgroundOpen) {
	stop := make(chan struct{})
	b.stop = stop
	s.running.Go(func() { b.run(stop) })
}

// hasTarget reports whether a new open of the name would have to wait for its turn.
func (s *backgroundOpens) hasTarget(t aliasTarget) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byTarget[t] != nil
}

func (s *backgroundOpens) countOf(uid uint32) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.userCounts[uid]
}

// finish ends an open, and calls publish unless the open was withdrawn first. A later withdraw
// therefore always sees the effect of publish.
func (s *backgroundOpens) finish(b *backgroundOpen, publish func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byFileID[b.fileID] == b {
		publish()
		s.remove(b)
	}
}

// withdraw stops the open of a descriptor. It returns false if that has already finished.
func (s *backgroundOpens) withdraw(fileID uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	b := s.byFileID[fileID]
	if b == nil {
		return false
	}
	if !s.isPaused && b.isAdmitted() {
		close(b.stop)
	}
	s.remove(b)
	return true
}

// remove forgets an open, and passes its turn on. The caller must hold mu.
func (s *backgroundOpens) remove(b *backgroundOpen) {
	delete(s.byFileID, b.fileID)
	s.vacate(b)
	s.userCounts[b.in.Uid]--
	if s.userCounts[b.in.Uid] == 0 {
		delete(s.userCounts, b.in.Uid)
	}

	opens := s.byTarget[b.alias.target]
	hadTurn := opens.Front() == b.position
	opens.Remove(b.position)
	if opens.Len() == 0 {
		delete(s.byTarget, b.alias.target)
	} else if hadTurn {
		close(opens.Front().Value.(*backgroundOpen).turn)
	}
}

// vacate frees the memory of an open, and its place in its lane. The caller must hold mu.
func (s *backgroundOpens) vacate(b *backgroundOpen) {
	if !b.isAdmitted() {
		b.leaveLaneQueue()
		return
	}
	s.host.Memory().Add(b.in.Uid, -backgroundOpenBytes)
	if b.lane != nil {
		b.lane.width--
		s.fillLane(b.lane)
	}
}

// pause interrupts all opens, and waits until each has either finished or can start over.
func (s *backgroundOpens) pause() {
	s.mu.Lock()
	if !s.isPaused {
		s.isPaused = true
		for _, b := range s.byFileID {
			if b.isAdmitted() {
				close(b.stop)
			}
		}
	}
	s.mu.Unlock()
	s.running.Wait()
}

// resume starts the paused opens over.
func (s *backgroundOpens) resume() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isPaused {
		s.isPaused = false
		for _, b := range s.byFileID {
			if b.isAdmitted() {
				s.start(b)
			}
		}
	}
}

// discard withdraws all opens, and waits for their goroutines.
func (s *backgroundOpens) discard() {
	s.pause()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range s.byFileID {
		s.remove(b)
	}
}

// exportTo adds the paused opens to a handover that already has their placeholders. Each
// placeholder also gets an ESTALE and its notice, because importOpen always removes one
// notice.
func (s *backgroundOpens) exportTo(h *Handover) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, opens := range s.byTarget {
		for e := opens.Front(); e != nil; e = e.Next() {
			h.BackgroundOpens = append(h.BackgroundOpens, e.Value.(*backgroundOpen).export())
		}
	}
	for _, x := range h.Files {
		if b := s.byFileID[x.ID]; b != nil {
			x.Handle.FailedErrno = int(syscall.ESTALE)
			x.Handle.Notices = append(x.Handle.Notices, b.failureNotice(syscall.ESTALE).Export())
		}
	}
}

// importFrom restores the opens, paused, once their placeholders, aliases and channels have been
// imported.
func (s *backgroundOpens) importFrom(h *Handover, laneOf laneFinder) {
	s.pause()
	for _, x := range h.BackgroundOpens {
		s.importOpen(x, laneOf)
	}
}

// A laneFinder returns the lane of the channel that a user has on a feed.
type laneFinder func(uid uint32, feedID uint64) *openLane

func (s *backgroundOpens) importOpen(x BackgroundOpenHandover, laneOf laneFinder) {
	h := s.handles.getHandle(x.FileID)
	s.notices.forgetFailure(h)

	b := &backgroundOpen{opens: s, openedAt: h.lock.Opened, process: x.Process, groups: x.Groups, placeholder: h, fileID: x.FileID}
	b.umask = x.Umask
	b.hasUmask = x.HasUmask
	b.alias, _ = s.aliases.Get(h.nodeID())
	if x.ChannelAlias != nil {
		b.alias = importAlias(*x.ChannelAlias)
		b.lane = laneOf(h.lock.OpenerUID, b.alias.FeedID)
	}
	b.in.NodeId = h.nodeID()
	b.in.Caller = fuse.Caller{Owner: fuse.Owner{Uid: h.lock.OpenerUID, Gid: x.GID}, Pid: h.lock.Opener}
	b.in.Flags = x.Flags
	s.add(b)
}
