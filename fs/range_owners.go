package fs

import (
	"math"
	"sync"
	"sync/atomic"
)

// rangeOwners are the owners of fcntl(2) byte-range locks that were taken through this mount. A
// FLUSH with such an owner ends its locks, and so does the end of the session.
type rangeOwners struct {
	count atomic.Int64

	mu        sync.Mutex
	grants    map[rangeOwner]rangeGrant
	processes map[uint64]map[rangeProcess]int // the number of owners with a grant, by session
}

// rangeOwner is a lock owner on one file. The kernel reuses the numbers of owners, so they have no
// meaning without the file.
type rangeOwner struct{ ino, owner uint64 }

// rangeGrant says in which session an owner got its locks, and which process asked for the first.
// It is zero while the owner has no lock.
type rangeGrant struct {
	session uint64
	pid     uint32 // 0: unknown
}

// rangeProcess is a process on one file.
type rangeProcess struct {
	ino uint64
	pid uint32
}

// lostSession is the number of a session that never was.
const lostSession = math.MaxUint64

func (o *rangeOwners) hasAny() bool { return o.count.Load() > 0 }

func (o *rangeOwners) add(k rangeOwner) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.set(k, o.grants[k])
}

// noteGrant notes that the owner got a lock. It returns false if the owner has locks of an earlier
// session. These are lost, and the program must learn of it.
func (o *rangeOwners) noteGrant(k rangeOwner, g rangeGrant) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	previous := o.grants[k].session
	if previous == 0 { // the owner may be missing, because another thread has closed the file
		o.set(k, g)
	}
	return previous == 0 || previous == g.session
}

// noteUnlock forgets the grant of an owner that has unlocked its last range, so that it loses
// nothing with the session. No grant is noted while hasUnlockedAll runs, which must not block.
func (o *rangeOwners) noteUnlock(k rangeOwner, hasUnlockedAll func(session uint64) bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if session := o.grants[k].session; session != 0 && hasUnlockedAll(session) {
		o.set(k, rangeGrant{})
	}
}

// session returns the session of the owner's locks, 0 if it has none.
func (o *rangeOwners) session(k rangeOwner) uint64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.grants[k].session
}

// hasLost reports whether an owner has locks of a session that checkSession refuses. If processes
// are given, it must be the owner of one of them.
func (o *rangeOwners) hasLost(checkSession func(uint64) error, processes ...rangeProcess) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	for session, owners := range o.processes {
		if checkSession(session) == nil {
			continue
		}
		for _, p := range processes {
			if p.pid != 0 && owners[p] > 0 {
				return true
			}
		}
		if len(processes) == 0 {
			return true
		}
	}
	return false
}

// markLost makes all locks of an owner lost, if it is known.
func (o *rangeOwners) markLost(k rangeOwner) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if g, known := o.grants[k]; known {
		o.set(k, rangeGrant{lostSession, g.pid})
	}
}

// remove reports whether the owner was known.
func (o *rangeOwners) remove(k rangeOwner) (known bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	_, known = o.grants[k]
	o.countProcess(k, -1)
	delete(o.grants, k)
	o.count.Store(int64(len(o.grants)))
	return known
}

// set adds an owner or replaces its grant. The caller holds mu.
func (o *rangeOwners) set(k rangeOwner, g rangeGrant) {
	if o.grants == nil {
		o.grants, o.processes = make(map[rangeOwner]rangeGrant), make(map[uint64]map[rangeProcess]int)
	}
	o.countProcess(k, -1)
	o.grants[k] = g
	o.countProcess(k, 1)
	o.count.Store(int64(len(o.grants)))
}

// countProcess counts the grant of an owner for its process, if it has one. The caller holds mu.
func (o *rangeOwners) countProcess(k rangeOwner, by int) {
	g := o.grants[k]
	if g.session == 0 {
		return
	}
	owners, p := o.processes[g.session], rangeProcess{k.ino, g.pid}
	if owners == nil {
		owners = make(map[rangeProcess]int)
		o.processes[g.session] = owners
	}
	if owners[p] += by; owners[p] == 0 {
		delete(owners, p)
	}
	if len(owners) == 0 {
		delete(o.processes, g.session)
	}
}
