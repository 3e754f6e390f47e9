// Package byterange remembers the owners of the fcntl(2) byte-range locks of one mount, and the
// requests for such locks that are in progress. The locks themselves are in the replicated state.
// The mount needs these records to end the locks at a close, and to tell a program that its locks
// are lost.
package byterange

import (
	"maps"
	"math"
	"sync"
	"sync/atomic"
)

// Owners are the owners of fcntl(2) byte-range locks that were taken through this mount. A
// FLUSH with such an owner ends its locks, and so does the end of the session.
type Owners struct {
	count atomic.Int64

	mu        sync.Mutex
	grants    map[Owner]Grant
	processes map[uint64]map[Process]int // the number of owners with a grant, by session
}

// Owner is a lock owner on one file. The kernel reuses the numbers of owners, so they have no
// meaning without the file.
type Owner struct{ Ino, ID uint64 }

// Grant says in which session an owner got its locks, and which process asked for the first.
// It is zero while the owner has no lock.
type Grant struct {
	Session uint64
	PID     uint32 // 0: unknown
	Handle  uint64 // the id of the handle of that request; 0: unknown
}

// Process is a process on one file.
type Process struct {
	Ino uint64
	PID uint32
}

// lostSession is the number of a session that never was.
const lostSession = math.MaxUint64

// HasAny reports whether there is any owner. It takes no mutex.
func (o *Owners) HasAny() bool { return o.count.Load() > 0 }

// Add notes an owner that is about to request a lock.
func (o *Owners) Add(k Owner) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.set(k, o.grants[k])
}

// NoteGrant notes that the owner got a lock. It returns false if the owner has locks of an earlier
// session. These are lost, and the program must learn of it.
func (o *Owners) NoteGrant(k Owner, g Grant) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	previous := o.grants[k].Session
	if previous == 0 { // the owner may be missing, because another thread has closed the file
		o.set(k, g)
	}
	return previous == 0 || previous == g.Session
}

// NoteUnlock forgets the grant of an owner that has unlocked its last range, so that it loses
// nothing with the session. No grant is noted while hasUnlockedAll runs, which must not block.
func (o *Owners) NoteUnlock(k Owner, hasUnlockedAll func(session uint64) bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if session := o.grants[k].Session; session != 0 && hasUnlockedAll(session) {
		o.set(k, Grant{})
	}
}

// Session returns the session of the owner's locks, 0 if it has none.
func (o *Owners) Session(k Owner) uint64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.grants[k].Session
}

// HasLost reports whether an owner has locks of a session that checkSession refuses. If processes
// are given, it must be the owner of one of them.
func (o *Owners) HasLost(checkSession func(uint64) error, processes ...Process) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	for session, owners := range o.processes {
		if checkSession(session) == nil {
			continue
		}
		for _, p := range processes {
			if p.PID != 0 && owners[p] > 0 {
				return true
			}
		}
		if len(processes) == 0 {
			return true
		}
	}
	return false
}

// MarkLost makes all locks of an owner lost, if it is known. It returns the Handle of their grant.
func (o *Owners) MarkLost(k Owner) (handle uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	g, known := o.grants[k]
	if known {
		g.Session = lostSession
		o.set(k, g)
	}
	return g.Handle
}

// Remove forgets an owner, and reports whether it was known.
func (o *Owners) Remove(k Owner) (known bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	_, known = o.grants[k]
	o.countProcess(k, -1)
	delete(o.grants, k)
	o.count.Store(int64(len(o.grants)))
	return known
}

// set adds an owner or replaces its grant. The caller holds mu.
func (o *Owners) set(k Owner, g Grant) {
	if o.grants == nil {
		o.grants, o.processes = make(map[Owner]Grant), make(map[uint64]map[Process]int)
	}
	o.countProcess(k, -1)
	o.grants[k] = g
	o.countProcess(k, 1)
	o.count.Store(int64(len(o.grants)))
}

// countProcess counts the grant of an owner for its process, if it has one. The caller holds mu.
func (o *Owners) countProcess(k Owner, by int) {
	g := o.grants[k]
	if g.Session == 0 {
		return
	}
	owners, p := o.processes[g.Session], Process{k.Ino, g.PID}
	if owners == nil {
		owners = make(map[Process]int)
		o.processes[g.Session] = owners
	}
	owners[p] += by
	if owners[p] == 0 {
		delete(owners, p)
	}
	if len(owners) == 0 {
		delete(o.processes, g.Session)
	}
}

// Grants returns a copy of the grants of all owners.
func (o *Owners) Grants() map[Owner]Grant {
	o.mu.Lock()
	defer o.mu.Unlock()
	return maps.Clone(o.grants)
}
