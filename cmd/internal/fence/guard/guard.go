package guard

import (
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/lockfs/lockfs/lockd/boottime"
)

// A guard holds all the state of the guard process.
type guard struct {
	dir     directory
	log     *slog.Logger
	disk    *worker
	killer  *worker
	warning string // why the guard may be slow to act, if it could not lock memory or raise priority
	timer   *boottime.Timer
	idle    chan struct{} // closed when the process should exit

	// These are boottime.Now and timer.Set, except in tests.
	now    func() time.Duration
	wakeAt func(time.Duration)

	passWanted chan struct{} // signaled when a kill is waiting for a pass of track

	mu              sync.Mutex
	peers           map[*peer]bool
	leases          map[uint64]*Lease
	holders         map[uint64]*holder
	groups          map[groupKey]map[*holder]bool // holders that are not being terminated
	overdue         map[*holder]bool              // holders with a watchdog that are being terminated
	targets         map[targetKey]*target
	dueTargets      []*target // targets whose kill attempts have not started yet
	resetter        resetter
	awaitsFirstPeer bool          // no peer has connected yet
	isTracking      bool          // the track goroutine is running
	nextPass        chan struct{} // closed at the end of the next pass of track
	isExiting       bool
}

// A holder is the guard's state for one holder of a fenced lock. It extends the daemon's
// description (HolderSpec) with the processes and cgroups that the guard would have to kill.
type holder struct {
	HolderSpec
	lease   *Lease
	targets map[*target]bool

	hasNewHeirs bool // targets may have been added since the last kill attempts started

	// These fields describe the holder's termination, and are zero until it starts. reason says why
	// the holder must die.
	reason    string
	deadline  time.Duration
	survivors []string
}

// A groupKey identifies a group of holders that are all due to be killed at the same time.
type groupKey struct {
	lease       *Lease
	lead        time.Duration // how long before the lease expires they are killed
	hasWatchdog bool
}

// ReasonNotRenewed is the reason given for killing holders because their lease is about to expire.
const ReasonNotRenewed = "the session was not renewed in time"

// KillMargin returns how far ahead of a deadline the guard acts, for a given session TTL. The
// margin gives the guard time to wake up, and then to kill holders or stop feeding the watchdog.
func KillMargin(ttl time.Duration) time.Duration { return min(ttl/40, time.Second) }

func (h *holder) groupKey() groupKey {
	lead := KillMargin(h.lease.TTL)
	if h.Watchdog != nil {
		lead += h.Watchdog.resetTime()
	}
	if len(h.Commands) > 0 {
		lead = max(lead, h.lease.TTL/5)
	}
	return groupKey{h.lease, lead, h.Watchdog != nil}
}

// timePerTarget is how long a busy machine needs to kill a process with one or two children.
const timePerTarget = 2 * time.Millisecond

// killTime returns the CLOCK_BOOTTIME time at which the guard starts killing a group of holders.
// The more processes and cgroups there are to kill, the earlier it starts.
func (g *guard) killTime(k groupKey) time.Duration {
	return k.lease.End - k.lead - min(time.Duration(len(g.targets))*timePerTarget, k.lease.TTL/10)
}

func (h *holder) isTerminating() bool { return h.reason != "" }

// deadBy returns the time by which a terminating holder must be dead, because its lock may then be
// granted to someone else.
func (h *holder) deadBy() time.Duration { return min(h.deadline, h.lease.End) }

func newGuard(dir directory, log *slog.Logger) (*guard, error) {
	timer, err := boottime.NewTimer()
	if err != nil {
		return nil, err
	}
	g := &guard{
		dir: dir, log: log, disk: newWorker(), killer: newWorker(), timer: timer, idle: make(chan struct{}), awaitsFirstPeer: true,
		now: boottime.Now, wakeAt: timer.Set,
		passWanted: make(chan struct{}, 1), nextPass: make(chan struct{}),
		peers: map[*peer]bool{}, leases: map[uint64]*Lease{}, holders: map[uint64]*holder{},
		groups: map[groupKey]map[*holder]bool{}, overdue: map[*holder]bool{}, targets: map[targetKey]*target{},
	}
	g.resetter = resetter{log: log, open: openDevice, isDisarmed: dir.isDisarmed(), record: (&recordWriter{dir: dir, disk: g.disk, log: log}).set}
	return g, nil
}

// run wakes up at each deadline to do whatever is due. It returns when the guard is no longer
// needed.
func (g *guard) run() {
	for unused := time.After(startTimeout); ; {
		select {
		case <-g.timer.C:
			g.update(func() {})
		case <-unused:
			g.update(func() { g.awaitsFirstPeer = false })
		case <-g.idle:
			return
		}
	}
}

// update runs the change callback with g.mu held, and then does whatever has become due: killing
// holders, feeding the watchdog, tracking heirs or exiting. If the guard is already exiting, update
// does nothing and returns false.
func (g *guard) update(change func()) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.isExiting {
		return false
	}

	change()
	next := g.terminateDueHolders()
	g.wakeAt(min(next, g.resetter.update(g.now(), g.findResetDue())))
	if !g.isTracking && g.hasHoldersWithoutDaemon() {
		g.isTracking = true
		go g.track()
	}

	if len(g.holders) == 0 {
		clear(g.leases) // every registration carries its lease
		g.isExiting = len(g.peers) == 0 && !g.awaitsFirstPeer && !g.resetter.isRunning
		if g.isExiting {
			close(g.idle)
		}
	}
	return true
}

// terminateDueHolders starts terminating the holders whose lease is about to expire. It returns the
// time at which the next holder will be due.
func (g *guard) terminateDueHolders() (next time.Duration) {
	next = boottime.Never
	for key, group := range g.groups {
		if at := g.killTime(key); g.now() < at {
			next = min(next, at)
			continue
		}
		for h := range group {
			g.terminate(h, ReasonNotRenewed, key.lease.End)
		}
	}
	return next
}

// findResetDue returns the earliest deadline that the watchdog must enforce, along with its holder.
// It returns nil if no holder needs the watchdog.
func (g *guard) findResetDue() (first *resetDue) {
	note := func(h *holder, at time.Duration) {
		if first == nil || isDueBefore(h, at, first) {
			first = &resetDue{at: at, margin: KillMargin(h.lease.TTL), holder: h}
		}
	}
	for h := range g.overdue {
		note(h, h.deadBy())
	}
	for key, group := range g.groups {
		for h := range group {
			if key.hasWatchdog {
				note(h, key.lease.End)
			}
			break // all holders in a group have the same deadline
		}
	}
	return first
}

// isDueBefore reports whether h, with the given deadline, takes precedence over other. It wins a
// tie only if it is being terminated and has the lower ID.
func isDueBefore(h *holder, at time.Duration, other *resetDue) bool {
	if at != other.at {
		return at < other.at
	}
	return h.isTerminating() && h.ID < other.holder.ID
}

func (g *guard) extendLease(l Lease) {
	if known := g.leases[l.Session]; known != nil {
		known.End = max(known.End, l.End)
	} else {
		g.leases[l.Session] = &l
	}
}

// register adds a holder whose lock is about to be granted. It returns an error if the holder
// cannot be fenced, in which case the lock must not be granted.
func (g *guard) register(spec *HolderSpec) error {
	if g.holders[spec.ID] != nil {
		return nil
	}
	h := &holder{HolderSpec: *spec, lease: g.leases[spec.Session]}
	if h.lease == nil || g.now() >= g.killTime(h.groupKey()) {
		return errors.New("this host's lease is about to expire")
	}

	if spec.Watchdog != nil {
		// If this guard were killed, the daemon would have its replacement feed the watchdog for
		// the new holder. But the daemon could not tell the replacement about holders from an
		// earlier session, so they would escape the reset.
		if first := g.findResetDue(); first != nil && first.holder.Session != spec.Session {
			return errors.New("holders from a previous session are still alive")
		}
		if err := g.resetter.arm(*spec.Watchdog); err != nil {
			return err
		}
	}

	err := g.add(spec)
	if h := g.holders[spec.ID]; err != nil && h != nil {
		g.remove(h)
	}
	return err
}

// add adds a holder, or updates one that is already registered. An updated holder keeps its
// existing processes, but takes its other settings from spec. After an error, the holder may be
// registered without some of its processes.
func (g *guard) add(spec *HolderSpec) error {
	h := g.holders[spec.ID]
	switch {
	case h == nil && g.leases[spec.Session] == nil:
		return errors.New("its lease is not known")
	case h == nil:
		h = &holder{lease: g.leases[spec.Session], targets: map[*target]bool{}}
		g.holders[spec.ID] = h
	case h.isTerminating():
		return g.addProcesses(h, spec.PIDs)
	default:
		g.leaveGroup(h)
	}

	h.HolderSpec = *spec
	key := h.groupKey()
	if g.groups[key] == nil {
		g.groups[key] = map[*holder]bool{}
	}
	g.groups[key][h] = true
	g.setCgroups(h)
	return g.addProcesses(h, spec.PIDs)
}

func (g *guard) leaveGroup(h *holder) {
	key := h.groupKey()
	delete(g.groups[key], h)
	if len(g.groups[key]) == 0 {
		delete(g.groups, key)
	}
}

// remove forgets a holder without killing it, and drops the holder's references to its processes
// and cgroups.
func (g *guard) remove(h *holder) {
	g.leaveGroup(h)
	delete(g.overdue, h)
	delete(g.holders, h.ID)
	for t := range h.targets {
		g.dropTarget(h, t)
	}
}
