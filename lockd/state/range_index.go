package state

import (
	"errors"
	"maps"
)

// rangeIndex says which owners and processes have byte ranges, so that most requests need no search
// for deadlocks. It is derived from the byte ranges and is not part of a snapshot.
type rangeIndex struct {
	byOwner   counts[rangeOwner]            // locks and waits
	byProcess counts[hostProcess]           // locks
	bySession counts[hostQueue]             // locks and waits, by file and session
	waitFiles map[rangeOwner]counts[uint64] // waits, by owner and file
}

// hostProcess identifies a process in the cluster.
type hostProcess struct {
	session uint64
	pid     uint32
}

// counts has numbers by a key, and no entry for 0.
type counts[K comparable] map[K]int

func (c counts[K]) add(key K, by int) {
	if c[key] += by; c[key] == 0 {
		delete(c, key)
	}
}

func buildRangeIndex(v *View) rangeIndex {
	x := rangeIndex{
		byOwner: counts[rangeOwner]{}, byProcess: counts[hostProcess]{}, bySession: counts[hostQueue]{}, waitFiles: map[rangeOwner]counts[uint64]{},
	}
	for ino, f := range v.ranges.Scan {
		for session := range f.sessions() {
			x.bySession.add(hostQueue{ino, session}, 1)
		}
		for i := range f.held {
			x.addLock(&f.held[i], 1)
		}
		for i := range f.waits {
			x.addWait(ino, &f.waits[i].Range, 1)
		}
	}
	return x
}

func (x rangeIndex) addLock(r *Range, by int) {
	x.byOwner.add(r.owner(), by)
	x.byProcess.add(hostProcess{r.Session, r.PID}, by)
}

func (x rangeIndex) addWait(ino uint64, r *Range, by int) {
	o := r.owner()
	x.byOwner.add(o, by)
	if x.waitFiles[o] == nil {
		x.waitFiles[o] = counts[uint64]{}
	}
	if x.waitFiles[o].add(ino, by); len(x.waitFiles[o]) == 0 {
		delete(x.waitFiles, o)
	}
}

// countRangeLock counts a byte-range lock that begins (1) or ends (-1).
func (s *State) countRangeLock(ino uint64, r *Range, by int) {
	s.rangeIndex.addLock(r, by)
	s.cur.addUsage(r.UID, Usage{Ranges: 1}, by)
	s.addRangeCount(r.Session, ino, by)
}

// countRangeWait counts a wait for a byte range that begins (1) or ends (-1).
func (s *State) countRangeWait(ino uint64, r *Range, by int) {
	s.cur.rangeWaits += uint64(by)
	s.rangeIndex.addWait(ino, r, by)
	s.cur.addUsage(r.UID, Usage{Ranges: 1}, by)
	s.addRangeCount(r.Session, ino, by)
}

func (s *State) addRangeCount(session, ino uint64, by int) {
	s.sessionIndex.add(session, ino, by)
	s.rangeIndex.bySession.add(hostQueue{ino, session}, by)
	s.setMark(ino, markRanges|mark(session), s.rangeIndex.bySession[hostQueue{ino, session}] > 0)
	if x := s.writableSession(session); x != nil {
		x.Ranges += uint64(by)
	}
}

func (s *State) checkRangeIndex() error {
	has, want := s.rangeIndex, buildRangeIndex(&s.cur)
	if !maps.Equal(has.byOwner, want.byOwner) || !maps.Equal(has.byProcess, want.byProcess) ||
		!maps.Equal(has.bySession, want.bySession) || !maps.EqualFunc(has.waitFiles, want.waitFiles, maps.Equal) {
		return errors.New("the byte ranges of owners are miscounted")
	}
	return nil
}
