// The history of a host: what its processes did with locks, for people who ask later.

package lockd

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/lockd/history"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// recorder writes notices of the locks of this host to its history, once a second. A program may
// lock a file ten thousand times a second. So for one process and one resource the history gets at
// most two notices a second: the first one, and the last one with the number of grants.
type recorder struct {
	*core
	notifier *notifier

	// Guarded by core.mu.
	uses    map[lockUseKey]*lockUse
	ordered []*lockUse                         // by their first notice
	comms   map[uint32]*atomic.Pointer[string] // by process
	dropped uint64                             // notices that were too many
	isDue   bool                               // the time to the next write has begun
	shares  historyShares
}

// recordInterval is the time between two writes to the history.
const recordInterval = time.Second

type lockUseKey struct {
	ino, unseen uint64
	process     uint32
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

// noteEvent notes that a lock was granted, converted, released or lost. The mode and token are
// those that it had then.
func (r *recorder) noteEvent(kind notice.Kind, l *Lock, mode queue.Mode, token uint64, reason string) {
	if r.cfg.History == nil {
		return
	}
	key := lockUseKey{ino: l.t.Ino, unseen: l.unseenNumber(), process: cmp.Or(l.tgid, l.t.PID)}
	if !r.isDue {
		r.isDue = true
		r.runAfter(recordInterval, r.write)
	}
	u := r.uses[key]
	switch {
	case u != nil:
		u.last = u.first
		u.last.Time = r.wallTime()
	case !r.shares.admitUse(l.t.UID):
		r.dropped++
		return
	default:
		u = r.beginUse(key, r.lockNotice(kind, l))
		u.uid = l.t.UID
	}
	n := &u.first
	if u.last.Kind != 0 {
		n = &u.last
	}
	n.Kind, n.Mode, n.Token, n.Reason = kind, mode, token, reason
	if kind == notice.Granted {
		u.grants++
	}
}

// beginUse adds a use.
func (r *recorder) beginUse(key lockUseKey, n notice.Notice) *lockUse {
	if r.uses == nil {
		r.uses, r.comms = make(map[lockUseKey]*lockUse), make(map[uint32]*atomic.Pointer[string])
	}
	n.Path = shortenPath(n.Path)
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
		r.notifier.callLater(func() {
			comm := r.cfg.Processes.Comm(key.process)
			u.comm.Store(&comm)
		})
	}
	return u
}

// write writes what was noted.
func (r *recorder) write() {
	r.mu.Lock()
	lines := r.takeLines()
	r.mu.Unlock()
	r.append(lines)
}

// takeLines returns the lines to write, and forgets them. The caller holds the mutex.
func (r *recorder) takeLines() []byte {
	lines := r.takeUses()
	if r.dropped > 0 {
		lines = appendRecord(lines, &notice.Notice{Kind: notice.Overflow, Time: r.wallTime(), Count: r.dropped, By: notice.Party{Host: r.cfg.Name}}, 0)
	}
	r.dropped, r.isDue = 0, false
	r.shares.beginInterval(r.cfg.Now())
	return lines
}

// takeUses returns the lines of the uses, and forgets them. The caller holds the mutex.
func (r *recorder) takeUses() (lines []byte) {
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
	now := r.cfg.Now()
	for _, x := range all {
		before := len(lines)
		lines = appendRecord(lines, x.Notice, x.use.parent)
		if r.cfg.Limits.UserLocks > 0 && !r.shares.admitBytes(x.use.uid, len(lines)-before, now) {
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

func (r *recorder) append(lines []byte) {
	if len(lines) == 0 {
		return
	}
	if err := r.cfg.History.Append(lines); err != nil {
		r.log.Debug("cannot write the history of the locks", "err", err)
	}
}

// noteStart writes that this run of the daemon begins, without any lock.
func (r *recorder) noteStart() {
	if r.cfg.History != nil {
		n := notice.Notice{Kind: notice.HostJoined, Time: r.wallTime(), By: notice.Party{Host: r.cfg.Name}, Reason: "the daemon was started"}
		r.append(appendRecord(nil, &n, 0))
	}
}

// ReadHistory returns what happened to the locks of this host.
func (h *Host) ReadHistory(q history.Query) (history.Answer, error) {
	if h.cfg.History == nil {
		return history.Answer{}, nil
	}
	h.mu.Lock()
	// without the overflow line, which counts against no user's share
	lines := h.recorder.takeUses()
	h.mu.Unlock()
	h.recorder.append(lines)
	return h.cfg.History.Read(q)
}

// HostHistory is the answer of one host to a question for its history.
type HostHistory struct {
	Host string
	history.Answer
	Err error // the host did not answer
}

// historyTimeout limits how long a host may take to answer.
const historyTimeout = 5 * time.Second

// History asks all hosts of the cluster what happened to their locks. The answers are sorted by
// host.
func (h *Host) History(q history.Query) []HostHistory {
	ctx, cancel := context.WithTimeout(context.Background(), historyTimeout)
	defer cancel()
	var answers []HostHistory
	for x := range h.View().Hosts() {
		answers = append(answers, HostHistory{Host: x.Name})
	}
	if len(answers) == 0 {
		answers = []HostHistory{{Host: h.cfg.Name}}
	}
	slices.SortFunc(answers, func(a, b HostHistory) int { return cmp.Compare(a.Host, b.Host) })
	var asking sync.WaitGroup
	for i := range answers {
		a := &answers[i]
		asking.Go(func() {
			if a.Host == h.cfg.Name {
				a.Answer, a.Err = h.ReadHistory(q)
			} else {
				a.Answer, a.Err = h.cfg.Log.History(ctx, a.Host, q)
			}
		})
	}
	asking.Wait()
	return answers
}
