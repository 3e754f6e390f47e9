// Package recording writes what the processes of a host did with locks to the host's history
// (package lockd/history), once a second. A program may lock a file ten thousand times a second. So
// for one process and one resource the history gets at most two notices a second: the first one,
// and the last one with the number of grants. Each user has a bounded share of the history.
package recording

import (
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/lockd/history"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// Recorder collects events and writes them. The exported fields must be set before its first use.
type Recorder struct {
	History       *history.Log // nil: the host has no history, and Note must not be called
	Logger        *slog.Logger
	HostName      string
	HasUserLimits bool // the bytes that a user may write are limited

	Now       func() int64 // a monotonic clock, in ns
	View      func() *state.View
	Comm      func(pid uint32) string         // returns the name of a process; may do I/O
	CallLater func(f func())                  // calls f after Mu was released
	RunAfter  func(d time.Duration, f func()) // calls f in a goroutine after a time

	// Mu guards the fields below. It is the mutex of the host, so that an event costs no second
	// one.
	Mu *sync.Mutex

	uses    map[lockUseKey]*lockUse
	ordered []*lockUse                         // by their first notice
	comms   map[uint32]*atomic.Pointer[string] // by process
	dropped uint64                             // notices that were too many
	isDue   bool                               // the time to the next write has begun
	shares  userShares
}

// Event is a grant, conversion, release or loss of a lock. The fields are those of a
// [notice.Notice], and UID is the user whose share it counts against.
type Event struct {
	Kind       notice.Kind
	Mode       queue.Mode
	PID, UID   uint32
	PseudoPID  uint64
	Ino, Token uint64
	Reason     string
	Holder     *notice.ProcessIdentity // of an orphan lock, which may be from another host; PID is then 0
	Hold       *notice.HoldEvent
}

// recordInterval is the time between two writes to the history.
const recordInterval = time.Second

type lockUseKey struct {
	ino, pseudoPID uint64
	process        uint32
}

// lockUse is what one process did with one resource since the last write.
type lockUse struct {
	first  notice.Notice
	last   notice.Notice // of another kind, or later than the first one; zero: none
	grants uint64
	uid    uint32
	// the directory of the resource at the first notice; 0: it has none
	parent uint64
	comm   *atomic.Pointer[string] // name of the process, which may end soon
}

// Note notes an event for the next write. The caller holds Mu.
func (r *Recorder) Note(e Event) {
	key := lockUseKey{ino: e.Ino, pseudoPID: e.PseudoPID, process: e.PID}
	if !r.isDue {
		r.isDue = true
		r.RunAfter(recordInterval, r.Write)
	}
	u := r.uses[key]
	switch {
	case u != nil:
		u.last = u.first
		u.last.Time = wallTime()
	case !r.shares.admitUse(e.UID):
		r.dropped++
		return
	default:
		u = r.addUse(key)
		u.uid = e.UID
	}
	n := &u.first
	if u.last.Kind != 0 {
		n = &u.last
	}
	n.Kind, n.Mode, n.Token, n.Reason, n.Hold = e.Kind, e.Mode, e.Token, e.Reason, e.Hold
	if e.Holder != nil {
		n.By = *e.Holder
	}
	if e.Kind == notice.Granted {
		u.grants++
	}
}

// addUse adds a use.
func (r *Recorder) addUse(key lockUseKey) *lockUse {
	if r.uses == nil {
		r.uses, r.comms = make(map[lockUseKey]*lockUse), make(map[uint32]*atomic.Pointer[string])
	}
	n := notice.Notice{
		Time: wallTime(), Ino: key.ino, Path: shortenPath(r.View().Path(key.ino)),
		By: notice.ProcessIdentity{Host: r.HostName, PID: key.process, Unseen: key.pseudoPID},
	}
	u := &lockUse{first: n, comm: r.comms[key.process]}
	if node := r.View().Node(key.ino); node != nil {
		u.parent = node.Parent
	}
	r.uses[key], r.ordered = u, append(r.ordered, u)
	if u.comm != nil {
		return u
	}
	u.comm = new(atomic.Pointer[string])
	r.comms[key.process] = u.comm
	if key.process != 0 {
		r.CallLater(func() {
			comm := r.Comm(key.process)
			u.comm.Store(&comm)
		})
	}
	return u
}

// Write writes what was noted. The caller does not hold Mu.
func (r *Recorder) Write() {
	r.Mu.Lock()
	lines := r.takeLines()
	r.Mu.Unlock()
	r.append(lines)
}

// WriteLocked is Write for a caller that holds Mu.
func (r *Recorder) WriteLocked() { r.append(r.takeLines()) }

// takeLines returns the lines to write, and forgets them. The caller holds Mu.
func (r *Recorder) takeLines() []byte {
	lines := r.takeUses()
	if r.dropped > 0 {
		lines = appendRecord(lines, &notice.Notice{Kind: notice.Overflow, Time: wallTime(), Count: r.dropped, By: notice.ProcessIdentity{Host: r.HostName}}, 0)
	}
	r.dropped, r.isDue = 0, false
	r.shares.startInterval(r.Now())
	return lines
}

// takeUses returns the lines of the uses, and forgets them. The caller holds Mu.
func (r *Recorder) takeUses() (lines []byte) {
	type record struct {
		*notice.Notice
		use *lockUse
	}
	all := make([]record, 0, 2*len(r.ordered))
	for _, u := range r.ordered {
		if comm := u.comm.Load(); comm != nil {
			u.first.By.Comm, u.last.By.Comm = *comm, *comm
		}
		all = append(all, record{&u.first, u})
		if u.last.Kind != 0 {
			if u.grants > 1 {
				u.last.Count = u.grants
			}
			all = append(all, record{&u.last, u})
		}
	}
	r.uses, r.comms, r.ordered = nil, nil, nil
	slices.SortStableFunc(all, func(a, b record) int { return a.Time.Compare(b.Time) })
	now := r.Now()
	for _, x := range all {
		before := len(lines)
		lines = appendRecord(lines, x.Notice, x.use.parent)
		if r.HasUserLimits && !r.shares.admitBytes(x.use.uid, len(lines)-before, now) {
			lines = lines[:before]
			r.dropped++
		}
	}
	return lines
}

// appendRecord appends the line of a notice whose resource is in the directory parent.
func appendRecord(lines []byte, n *notice.Notice, parent uint64) []byte {
	lines = n.Append(append(history.AppendTime(lines, n.Time), ' '))
	if parent > state.Root {
		lines = history.AppendParent(lines, parent)
	}
	return append(lines, '\n')
}

func (r *Recorder) append(lines []byte) {
	if len(lines) == 0 {
		return
	}
	if err := r.History.Append(lines); err != nil {
		r.Logger.Debug("cannot write the history of the locks", "err", err)
	}
}

// NoteStart writes that this run of the daemon begins, without any lock.
func (r *Recorder) NoteStart() {
	if r.History != nil {
		n := notice.Notice{Kind: notice.HostJoined, Time: wallTime(), By: notice.ProcessIdentity{Host: r.HostName}, Reason: "the daemon was started"}
		r.append(appendRecord(nil, &n, 0))
	}
}

// Read writes what was noted, and answers a query from the history. The caller does not hold Mu.
func (r *Recorder) Read(q history.Query) (history.Result, error) {
	if r.History == nil {
		return history.Result{}, nil
	}
	r.Mu.Lock()
	// without the overflow line, which counts against no user's share
	lines := r.takeUses()
	r.Mu.Unlock()
	r.append(lines)
	return r.History.Read(q)
}

// wallTime returns the time of day.
func wallTime() time.Time { return time.Now().Round(0) }
