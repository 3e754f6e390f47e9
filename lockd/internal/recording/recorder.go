// Package recording writes the lock activity of a host's processes to the host's history (package
// lockd/history), once a second. A program may lock a file ten thousand times a second, so the
// history gets at most two notices per second for each process and resource. They describe the
// first and the last event, and the second notice includes the number of grants. Each user may fill
// only a bounded share of the history.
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
	"github.com/lockfs/lockfs/lockd/spool"
	"github.com/lockfs/lockfs/lockd/state"
)

// Recorder buffers lock events and writes them to the history. Its exported fields must be set
// before first use.
type Recorder struct {
	History       *history.Log // nil: the host has no history, and Note must not be called
	Logger        *slog.Logger
	HostName      string
	HasUserLimits bool // limit the number of bytes that each user may write

	Now       func() int64 // a monotonic clock, in ns
	View      func() *state.View
	Comm      func(pid uint32) string         // returns the name of a process; may do I/O
	CallLater func(f func())                  // calls f once Mu has been released
	RunAfter  func(d time.Duration, f func()) // calls f in a goroutine after d

	spoolOnce sync.Once
	spool     spool.Writer // use it through writer

	// Mu guards the fields below. It is the host's mutex, so that recording an event takes no
	// additional lock.
	Mu *sync.Mutex

	uses    map[lockUseKey]*lockUse
	ordered []*lockUse                         // the values of uses, in order of their first event
	comms   map[uint32]*atomic.Pointer[string] // by process
	dropped uint64                             // notices dropped because of a limit
	isDue   bool                               // the next write is scheduled
	shares  userShares
}

// Event is a grant, conversion, release or loss of a lock. The fields mirror those of
// [notice.Notice]. The UID field says which user is charged for the event, because each user may
// write only a limited amount of history.
type Event struct {
	Kind       notice.Kind
	Mode       queue.Mode
	PID, UID   uint32
	PseudoPID  uint64
	Ino, Token uint64
	Reason     string
	// Holder is set for an orphan lock, whose holder may be on another host. PID is then 0.
	Holder *notice.ProcessIdentity
	Hold   *notice.HoldEvent
}

// recordInterval is the time between two writes to the history.
const recordInterval = time.Second

// These timeouts limit the wait for the history's disk: in a query or at shutdown, and while a
// reload has frozen the host.
const (
	flushTimeout       = 5 * time.Second
	frozenFlushTimeout = 250 * time.Millisecond
)

type lockUseKey struct {
	ino, pseudoPID uint64
	process        uint32
}

// lockUse summarizes one process's activity on one resource since the last write.
type lockUse struct {
	first  notice.Notice
	last   notice.Notice // the most recent event after first; zero if there is none
	grants uint64
	uid    uint32
	// parent is the inode number of the resource's directory when this record was created. It is 0
	// for a resource outside any directory, such as the root.
	parent uint64
	comm   *atomic.Pointer[string] // the process name, read early because the process may exit
}

// Note buffers an event for the next write. The caller must hold Mu.
func (r *Recorder) Note(e Event) {
	key := lockUseKey{ino: e.Ino, pseudoPID: e.PseudoPID, process: e.PID}
	if !r.isDue {
		r.isDue = true
		r.RunAfter(recordInterval, r.queueEvents)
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
	n.Kind = e.Kind
	n.Mode = e.Mode
	n.Token = e.Token
	n.Reason = e.Reason
	n.Hold = e.Hold
	if e.Holder != nil {
		n.By = *e.Holder
	}
	if e.Kind == notice.Granted {
		u.grants++
	}
}

// addUse starts a record of one process's activity on a resource. Records are kept until the next
// write to the history. For a process's first record, addUse also schedules a lookup of the process
// name, to run without the mutex.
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

// Write flushes the buffered events to the history. The caller must not hold Mu.
func (r *Recorder) Write() {
	r.queueEvents()
	r.writer().Flush(flushTimeout)
}

func (r *Recorder) queueEvents() {
	r.Mu.Lock()
	lines := r.takeLines()
	r.Mu.Unlock()
	r.append(lines)
}

// WriteLocked is like Write, but the caller must hold Mu. It therefore waits only briefly.
func (r *Recorder) WriteLocked() {
	r.append(r.takeLines())
	r.writer().Flush(frozenFlushTimeout)
}

// takeLines drains the buffered events and returns them as history lines, followed by an overflow
// line if any were dropped. It also resets the per-user limits on buffered events. The caller must
// hold Mu.
func (r *Recorder) takeLines() []byte {
	lines := r.takeUses()
	if r.dropped > 0 {
		lines = r.appendOverflow(lines, r.dropped)
	}
	r.dropped, r.isDue = 0, false
	r.shares.startInterval(r.Now())
	return lines
}

// takeUses empties the buffer of recorded lock activity, and returns it as history lines in time
// order. Lines that would exceed a user's rate limit are dropped. The caller must hold Mu.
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
	r.uses = nil
	r.comms = nil
	r.ordered = nil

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

// appendRecord appends the history line for n. parent is the inode of the resource's directory.
func appendRecord(lines []byte, n *notice.Notice, parent uint64) []byte {
	lines = n.Append(append(history.AppendTime(lines, n.Time), ' '))
	if parent > state.Root {
		lines = history.AppendParent(lines, parent)
	}
	return append(lines, '\n')
}

func (r *Recorder) appendOverflow(lines []byte, dropped uint64) []byte {
	n := notice.Notice{Kind: notice.Overflow, Time: wallTime(), Count: dropped, By: notice.ProcessIdentity{Host: r.HostName}}
	return appendRecord(lines, &n, 0)
}

// append queues lines for the history, and never waits for the disk.
func (r *Recorder) append(lines []byte) {
	if len(lines) > 0 {
		_, _ = r.writer().Write(lines) // cannot fail
	}
}

func (r *Recorder) writer() *spool.Writer {
	r.spoolOnce.Do(func() {
		r.spool.To = historyWriter{r.History, r.Logger}
		r.spool.OnDrained = func(dropped uint64) { r.append(r.appendOverflow(nil, dropped)) }
	})
	return &r.spool
}

// historyWriter appends to a history, and logs any error instead of returning it.
type historyWriter struct {
	history *history.Log
	logger  *slog.Logger
}

func (w historyWriter) Write(lines []byte) (int, error) {
	if err := w.history.Append(lines); err != nil {
		w.logger.Debug("cannot write the history of the locks", "err", err)
	}
	return len(lines), nil
}

// NoteStart records in the history that the daemon has started, and therefore holds no locks.
func (r *Recorder) NoteStart() {
	if r.History != nil {
		n := notice.Notice{Kind: notice.HostJoined, Time: wallTime(), By: notice.ProcessIdentity{Host: r.HostName}, Reason: "the daemon was started"}
		r.append(appendRecord(nil, &n, 0))
	}
}

// Read flushes the buffered events and then queries the history. The caller must not hold Mu.
func (r *Recorder) Read(q history.Query) (history.Result, error) {
	if r.History == nil {
		return history.Result{}, nil
	}
	r.Mu.Lock()
	// Leave out the overflow line. It is charged to no user, so repeated queries could otherwise
	// flood the history with it.
	lines := r.takeUses()
	r.Mu.Unlock()
	r.append(lines)
	r.writer().Flush(flushTimeout)
	return r.History.Read(q)
}

// wallTime returns the current time without a monotonic reading.
func wallTime() time.Time { return time.Now().Round(0) }
