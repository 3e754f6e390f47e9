package fs

import (
	"container/list"
	"sync"
	"syscall"
)

// backgroundOpenBytes is the memory charged for a backgroundOpen, most of it its goroutine's stack.
const backgroundOpenBytes = 8 << 10

// backgroundOpens holds a mount's background opens until they have requested their locks. Those
// for the same name take turns, so that they join the lock's queue in the order of their OPENs.
type backgroundOpens struct {
	mu         sync.Mutex
	byFileID   map[uint64]*backgroundOpen
	byTarget   map[aliasTarget]*list.List // of *backgroundOpen, oldest first
	userCounts map[uint32]int
	isPaused   bool
	running    sync.WaitGroup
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
	b.fs.host.Memory().Add(b.in.Uid, backgroundOpenBytes)
	if !s.isPaused {
		s.start(b)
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
	if !s.isPaused {
		close(b.stop)
	}
	s.remove(b)
	return true
}

// remove forgets an open, and passes its turn on. The caller must hold mu.
func (s *backgroundOpens) remove(b *backgroundOpen) {
	delete(s.byFileID, b.fileID)
	b.fs.host.Memory().Add(b.in.Uid, -backgroundOpenBytes)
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

// pause interrupts all opens, and waits until each has either finished or can start over.
func (s *backgroundOpens) pause() {
	s.mu.Lock()
	if !s.isPaused {
		s.isPaused = true
		for _, b := range s.byFileID {
			close(b.stop)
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
			s.start(b)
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

// exportTo adds the paused opens to a handover that already has their placeholders. Version 0.9
// would leave those waiting forever, so it is told that they have failed with ESTALE, which makes
// their programs open the file again.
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
