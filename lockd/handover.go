// A host can hand its session over to the next run of its daemon, with all locks and waits, so that no process notices a new version. What
// goes over is the state, the unanswered commands, and what this package and its table know beyond the state:
//
//	present run   AwaitFreshLease ── PauseGrants ── Suspend ── Export, Lock.Export, … ──► Abandon      or Resume, ResumeGrants
//	next run      TakeOver ── ImportLock … ── FinishImport ── the waiting requests again ── FinishTakeOver ──► StartProposing
//
// A request that waits is not handed over itself. Package fs makes it again with the next run, from the bytes of the kernel's request.
// FormerWait then gives it back its place, its age and its report.
//
// So each request must be either answered by the present run or not granted at all. That is why
// PauseGrants comes first, before the mounts begin to stop: from then on no request that is idle
// (Call.Idle) is granted, however long the rest takes. A byte range is granted by the state, which
// no host can pause. Its wait is handed over all the same, and the next run finds the grant in the
// state.

package lockd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/pending"
	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Handover is what the next run of a daemon needs of a host, as encoding/gob stores it.
type Handover struct {
	Session     uint64
	LeaseStart  int64  // CLOCK_BOOTTIME of the last renewal that was applied
	Run         uint64 // names the runs that continue one another, see isSameRun
	Stale       []uint64
	NextSeq     uint64
	Commands    []CommandHandover // unanswered, in order
	HostLocks   []table.HostLockHandover
	Waits       []FormerWait
	LastOrder   uint64
	LastReport  uint64
	LastRange   uint64
	LastUnseen  uint64
	Withdrawn   []ReportHandover // reports that are over
	Watching    []uint64
	LastJoined  uint64
	ActingAlone map[uint32]time.Duration
	Leaving     map[uint64][]LockHandover // locks without a descriptor by resource, see table.Lock.IsLeaving

	FencedRanges []FencedRangesHandover
}

// CommandHandover is a command without an answer.
type CommandHandover struct {
	Seq  uint64
	Body []byte // as pending.EncodeCommand returns it
}

// ReportHandover names a report of this session.
type ReportHandover struct{ Ino, ID uint64 }

// FormerWait is a request that waited in the run before.
type FormerWait struct {
	Thread   uint32 // that waits; 0: not known
	Ino      uint64
	Since    int64
	ReportID uint64 // 0: not reported
	Range    *RangeHandover
}

// RangeHandover is a request for a byte-range lock that waits in the state.
type RangeHandover struct {
	ID   uint64
	Want Range
}

// LockHandover is the lock of an open descriptor. The zero value is no lock.
type LockHandover struct {
	Held     table.HeldLock
	PID, UID uint32
	Process  uint32
	Task     uint32 // see Request.Task
	Unseen   uint64 // see unseen_processes.go
	ReportID uint64
	TTLEnd   time.Time // zero: unlimited
	Lost     bool
	Async    *AsyncHandover // a request whose caller does not wait for it; nil: none
	// AsyncConversion is the same for a conversion. Versions that have no such conversions ignore it.
	AsyncConversion *AsyncHandover

	Fenced *FencedHolder // nil: the lock is not fenced
	Grace  time.Duration // see Host.SetGrace
}

// AsyncHandover is an asynchronous request that waits.
type AsyncHandover struct {
	Mode  queue.Mode
	Flags queue.Flags
	TTL   time.Duration
	Since int64
	End   time.Time // when the wait ends by itself; zero: never

	IgnoresDeadlockWait bool
}

// AwaitFreshLease waits, while the host serves, until at most a third of the session's time to live
// has passed since the last renewal. The rest must last for the hand-over and for the first renewal
// by the next run. Without this wait, runs that follow each other quickly would all end before they
// see their renewals, and the session would be lost. It also waits for the holders that are being
// ended, which may need the mounts for that. It must not be called during Suspend.
func (h *Host) AwaitFreshLease(ctx context.Context) error {
	if !h.awaitHolders(ctx) {
		return fmt.Errorf("%s: %w", holderObstacle, context.Cause(ctx))
	}
	progress := make(chan struct{}, 1)
	h.suspender.Store(&progress)
	defer h.suspender.Store(nil)
	for ttl := h.SessionTTL(); h.LeaseLeft() < ttl-ttl/marginPart-ttl/3; {
		select {
		case <-progress:
		case <-ctx.Done():
			return fmt.Errorf("the cluster does not renew the session of this host: %w", context.Cause(ctx))
		}
	}
	return nil
}

// PauseGrants lets all requests for locks that wait go on waiting until ResumeGrants, and those
// that begin to wait. Tries, requests for NL and all other operations go on.
func (h *Host) PauseGrants() { h.setPaused(true) }

// ResumeGrants ends PauseGrants. Without a pause it does nothing.
func (h *Host) ResumeGrants() { h.setPaused(false) }

func (h *Host) setPaused(paused bool) {
	h.lockAndUpdateTime()
	defer h.unlock()
	h.table.SetPaused(paused)
}

// Suspend stops the host: it grants, proposes and applies nothing until Resume. First it waits until no caller waits for an answer of the
// log. Until Resume or Abandon only the methods for a handover may be called, and those that take no mutex; all others block. After an error
// the host goes on, and the error says what it waited for.
func (h *Host) Suspend(ctx context.Context) error {
	progress := make(chan struct{}, 1)
	h.suspender.Store(&progress)
	defer h.suspender.Store(nil)
	h.reporter.isHeldBack.Store(true)
	defer h.reporter.isHeldBack.Store(false)
	for {
		h.applying.Lock()
		h.mu.Lock()
		obstacle, err := h.suspendObstacle()
		if obstacle == "" && err == nil {
			h.recorder.append(h.recorder.takeLines()) // the next run goes on with it
			return nil
		}
		h.isSuspending = true // its own unlock is no progress
		h.unlock()
		h.applying.Unlock()
		if err != nil {
			return err
		}
		select {
		case <-progress:
		case <-ctx.Done():
			return fmt.Errorf("%s: %w", obstacle, context.Cause(ctx))
		}
	}
}

const holderObstacle = "the former holder of a lock is being ended"

// suspendObstacle returns what must end before the host can be suspended, or "". The caller holds the mutex.
func (h *Host) suspendObstacle() (obstacle string, err error) {
	p := &h.proposer
	switch {
	case h.phase == draining:
		return "", ErrDraining
	case h.phase != running:
		return "", ErrClosed
	case h.session.id() == 0 || p.formerQueue != nil || len(p.awaitingSession) > 0 || h.cfg.Now() >= h.session.lease.end:
		return "the host waits for a session", nil
	case len(p.control) > 0 || p.proposing.Load():
		return "commands are being proposed", nil
	case h.notifier.queuedCount() > 0 || h.notifier.delivering:
		return "notices are being delivered", nil
	case h.hasDeferredWork():
		return "many locks are being granted or notified", nil
	case h.revocations > 0:
		return "a lock is being taken away", nil
	case h.holders.workCount > 0:
		return holderObstacle, nil
	case h.table.IsChangingRecords():
		return "a persistent lock is being recorded", nil
	case h.reporter.sending:
		return "locks are being reported", nil
	}
	for x := range p.queue.All() {
		if x.IsAwaited() || x.OnLateAnswer != nil {
			return "a request waits for the cluster", nil
		}
	}
	for t := range h.table.AllLocks() { // an interrupted request that comes again loses its place
		l := t.User.(*Lock)
		if g := l.unclaimedGrant(); g != nil {
			h.endInterrupted(l, g)
		} else if l.wait != nil && l.wait.interrupted != nil {
			h.endInterrupted(l, l.wait.interrupted)
		}
	}
	h.notifier.remote.flush()
	if h.collectTableOutput(); h.notifier.queuedCount() > 0 {
		return "notices are being delivered", nil
	}
	return "", nil
}

// Resume ends a suspension. The host goes on.
func (h *Host) Resume() {
	h.unlock()
	h.applying.Unlock()
}

// Abandon ends a suspended host for good: another run continues its session. It proposes nothing any more, and every method fails.
func (h *Host) Abandon() {
	h.closing.Do(func() {
		h.phase = closed
		h.proposer.queue, h.proposer.control, h.proposer.awaitingSession = nil, nil, nil
		h.session.leaseEnd.Store(0)
		close(h.stopped)
	})
	h.mu.Unlock()
	h.applying.Unlock()
}

// Export returns what the next run needs of a suspended host.
func (h *Host) Export() Handover {
	s, p, rp := &h.session, &h.proposer, &h.reporter
	x := Handover{
		Session: s.id(), LeaseStart: s.lease.start, Run: s.run, NextSeq: p.queue.Next(), HostLocks: h.table.ExportHostLocks(),
		LastOrder: h.lastOrder, LastReport: rp.lastID, LastRange: h.ranges.lastID,
		LastUnseen: h.deadlocks.unseen.lastNumber, Watching: h.notifier.remote.watching,
		LastJoined: h.notifier.lastJoined, Leaving: make(map[uint64][]LockHandover), FencedRanges: h.holders.exportRanges(),
	}
	for nonce := range s.opening.staleNonces {
		x.Stale = append(x.Stale, nonce)
	}
	for c := range p.queue.All() {
		if c.Unencoded != nil {
			p.addProcessNames(c.Unencoded, make(map[uint32][]byte))
			c.Body, c.Unencoded = pending.EncodeCommand(c.Unencoded), nil
		}
		x.Commands = append(x.Commands, CommandHandover{c.Seq, c.Body})
	}
	for t := range h.table.AllLocks() {
		switch l := t.User.(*Lock); {
		case t.IsLeaving():
			x.Leaving[t.Ino] = append(x.Leaving[t.Ino], l.Export())
		case l.wait == nil:
		case !l.async:
			x.Waits = append(x.Waits, FormerWait{Thread: l.wait.tid, Ino: t.Ino, Since: l.wait.report.since, ReportID: l.wait.report.id})
		case l.wait.report.id != 0: // the next run reports it anew
			x.Withdrawn = append(x.Withdrawn, ReportHandover{t.Ino, l.wait.report.id})
		}
	}
	for id, w := range h.ranges.waits { // also those that have ended: their callers have not acted on that
		x.Waits = append(x.Waits, FormerWait{
			Thread: w.tid, Ino: w.ino, Since: w.report.since, ReportID: w.report.id, Range: &RangeHandover{id, w.want},
		})
	}
	for _, k := range rp.withdrawn {
		x.Withdrawn = append(x.Withdrawn, ReportHandover{k.Ino, k.Id})
	}
	h.threads.aloneMu.Lock()
	defer h.threads.aloneMu.Unlock()
	x.ActingAlone = h.threads.alone
	return x
}

// Export returns the lock for ImportLock. The host must be suspended.
func (l *Lock) Export() LockHandover {
	x := LockHandover{
		Held: l.t.Export(),
		PID:  l.t.PID, UID: l.t.UID, Process: l.tgid, Task: l.t.Task, Unseen: l.unseenNumber(), ReportID: l.reportID, Lost: l.lost.Load(),
	}
	if l.rare != nil {
		x.Fenced, x.Grace = l.rare.fenced, l.rare.grace
	}
	if t := l.ttl(); t != nil {
		x.TTLEnd = t.end
	}
	if l.wait != nil && l.async {
		a := &AsyncHandover{Mode: l.wait.mode, Flags: l.t.Flags, TTL: l.wait.ttl, Since: l.wait.report.since, End: l.wait.waitEnd}
		a.IgnoresDeadlockWait = l.wait.ignoresDeadlockWait
		if l.wait.convert {
			x.AsyncConversion = a
		} else {
			x.Async = a
		}
	}
	return x
}

// SubscriptionHandover is a stream of notices that a program reads.
type SubscriptionHandover struct {
	Notices []NoticeHandover
	Lost    uint64
}

// Export returns the notices that were not read yet. The host must be suspended.
func (s *Subscription) Export() SubscriptionHandover {
	s.mu.Lock()
	defer s.mu.Unlock()
	x := SubscriptionHandover{Lost: s.lost}
	for i := range s.count {
		x.Notices = append(x.Notices, s.ring[(s.start+i)%len(s.ring)].Export())
	}
	return x
}

// NoticeHandover is a notice as encoding/gob can store it.
type NoticeHandover struct {
	Notice Notice // without Err
	Err    string
}

// Export returns the notice for encoding/gob.
func (n Notice) Export() NoticeHandover {
	x := NoticeHandover{Notice: n}
	if n.Err != nil {
		x.Err, x.Notice.Err = n.Err.Error(), nil
	}
	return x
}

// Import returns the notice that was exported.
func (x NoticeHandover) Import() Notice {
	n := x.Notice
	if x.Err != "" {
		n.Err = errors.New(x.Err)
		for _, err := range []error{ErrBusy, ErrTimeout, ErrInterrupted, ErrDeadlock, ErrLost, ErrNoQuorum, ErrNoLocks, ErrDraining, ErrClosed} {
			if err.Error() == x.Err {
				n.Err = err
			}
		}
	}
	return n
}

// unansweredCommands returns the commands of a handover, for the queue and for the table.
func (x *Handover) unansweredCommands() (list []*pendingCommand, cmds []*statepb.Command, err error) {
	for _, c := range x.Commands {
		cmd, err := pending.DecodeCommand(c.Body)
		if err != nil {
			return nil, nil, fmt.Errorf("command %d: %w", c.Seq, err)
		}
		cmd.Session, cmd.Seq = x.Session, c.Seq
		list, cmds = append(list, &pendingCommand{Internal: true, Seq: c.Seq, Body: c.Body}), append(cmds, cmd)
	}
	return list, cmds, nil
}
