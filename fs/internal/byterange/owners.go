// Package byterange tracks the owners of a mount's fcntl(2) byte-range locks, and the byte-range
// requests in progress. The locks themselves live in the replicated state. The mount uses these
// records to release locks when a file is closed, and to tell a program that its locks are lost.
package byterange

import (
	"maps"
	"math"
	"sync"
	"sync/atomic"
)

// Owners tracks who holds fcntl(2) byte-range locks through a mount. The kernel identifies each
// holder by a lock owner ID. An owner's locks are released by a FLUSH that carries its ID, or when
// the session ends.
type Owners struct {
	count atomic.Int64

	mu        sync.Mutex
	grants    map[Owner]Grant
	processes map[uint64]map[Process]int // the number of owners with a grant, by session
}

// Owner identifies a lock owner on one file. The kernel reuses owner IDs, so an ID is meaningful
// only together with the inode.
type Owner struct{ Ino, ID uint64 }

// Grant records the session in which an owner acquired its locks, and the process that requested
// the first of them. It is zero while the owner holds no locks.
type Grant struct {
	Session uint64
	PID     uint32 // 0: unknown
	Handle  uint64 // file handle used for the first request; 0: unknown
}

// Process is a map key for one process's byte-range locks on one file.
type Process struct {
	Ino uint64
	PID uint32
}

// lostSession is a session ID that is never valid. It marks an owner's locks as lost.
const lostSession = math.MaxUint64

// HasAny reports whether any owner is registered, without taking the mutex.
func (o *Owners) HasAny() bool { return o.count.Load() > 0 }

// Add registers an owner that is about to request a lock.
func (o *Owners) Add(k Owner) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.set(k, o.grants[k])
}

// NoteGrant records that an owner was granted a lock. It returns false if the owner already had
// locks in an earlier session. Those locks are lost, and the caller must tell the program.
func (o *Owners) NoteGrant(k Owner, g Grant) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	previous := o.grants[k].Session
	if previous == 0 { // the owner may be missing, because another thread has closed the file
		o.set(k, g)
	}
	return previous == 0 || previous == g.Session
}

// NoteUnlock is called after an owner unlocks a range. It forgets the owner's session if the
// hasUnlockedAll callback reports that no ranges are left. An owner without locks must not be told
// that it lost them when the session expires.
//
// The callback runs with the mutex held, which keeps out concurrent grants. It must not block.
func (o *Owners) NoteUnlock(k Owner, hasUnlockedAll func(session uint64) bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if session := o.grants[k].Session; session != 0 && hasUnlockedAll(session) {
		o.set(k, Grant{})
	}
}

// Session returns the session in which an owner acquired its locks, or 0 if it holds no locks.
func (o *Owners) Session(k Owner) uint64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.grants[k].Session
}

// HasLost reports whether any owner has lost its locks. Locks count as lost if the checkSession
// callback returns an error for their session. If processes are given, only the lock owners in
// those processes are checked.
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

// MarkLost records that an owner has lost all its byte-range locks, as if its session had expired.
// It returns the file handle through which the owner made its earliest lock request. For an unknown
// owner, it does nothing and returns 0.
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

// set stores an owner's [Grant] record, adding the owner if necessary, and keeps the counts up to
// date. The caller holds mu.
func (o *Owners) set(k Owner, g Grant) {
	if o.grants == nil {
		o.grants, o.processes = make(map[Owner]Grant), make(map[uint64]map[Process]int)
	}
	o.countProcess(k, -1)
	o.grants[k] = g
	o.countProcess(k, 1)
	o.count.Store(int64(len(o.grants)))
}

// countProcess adds a lock owner to its process's count in o.processes (by = 1), or removes it (by
// = -1). Owners that hold no locks are not counted. The caller holds mu.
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

// Grants returns a copy of the table of owners. Each [Grant] says in which session and process the
// owner acquired its locks.
func (o *Owners) Grants() map[Owner]Grant {
	o.mu.Lock()
	defer o.mu.Unlock()
	return maps.Clone(o.grants)
}
