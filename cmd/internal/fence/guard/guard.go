package guard

import (
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/lockfs/lockfs/lockd/boottime"
)

// A guard is the state of the process.
type guard struct {
	dir     directory
	log     *slog.Logger
	disk    *worker
	killer  *worker
	warning string // what may delay the guard
	timer   *boottime.Timer
	idle    chan struct{} // closed when the process ends

	passWanted chan struct{} // gets a token when a kill waits for a pass of track

	mu              sync.Mutex
	peers           map[*peer]bool
	leases          map[uint64]*Lease
	holders         map[uint64]*holder
	groups          map[groupKey]map[*holder]bool // the holders that are not ending
	overdue         map[*holder]bool              // the holders with a watchdog that are ending
	targets         map[targetKey]*target
	dueTargets      []*target // their attempts have not begun
	resetter        resetter
	awaitsFirstPeer bool          // no peer has connected yet
	isTracking      bool          // see track
	nextPass        chan struct{} // closed at the end of the next pass of track
	isExiting       bool
}

// A holder is a Holder with its processes and cgroups.
type holder struct {
	Holder
	lease   *Lease
	targets map[*target]bool

	hasNewHeirs bool // its last attempts did not cover all targets

	// Set when the holder begins to end.
	reason    string
	deadline  time.Duration
	survivors []string
}

// A groupKey names holders that are ended at the same time.
type groupKey struct {
	lease       *Lease
	lead        time.Duration // how long before the end of the lease
	hasWatchdog bool
}

// ReasonNotRenewed says why the holders are ended when their lease ends.
const ReasonNotRenewed = "the session was not renewed in time"

// KillMargin returns the time that the guard has to wake up and to kill, or to close the watchdog.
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

// timePerTarget is the time that a busy machine needs to end a process with a child or two.
const timePerTarget = 2 * time.Millisecond

// killTime returns when the guard begins to end a group. The more it has to kill, the earlier it
// begins.
func (g *guard) killTime(k groupKey) time.Duration {
	return k.lease.End - k.lead - min(time.Duration(len(g.targets))*timePerTarget, k.lease.TTL/10)
}

func (h *holder) isTerminating() bool { return h.reason != "" }

// deadBy returns the time at which the lock of an ending holder may pass on.
func (h *holder) deadBy() time.Duration { return min(h.deadline, h.lease.End) }

func newGuard(dir directory, log *slog.Logger) (*guard, error) {
	timer, err := boottime.NewTimer()
	if err != nil {
		return nil, err
	}
	g := &guard{
		dir: dir, log: log, disk: newWorker(), killer: newWorker(), timer: timer, idle: make(chan struct{}), awaitsFirstPeer: true,
		passWanted: make(chan struct{}, 1), nextPass: make(chan struct{}),
		peers: map[*peer]bool{}, leases: map[uint64]*Lease{}, holders: map[uint64]*holder{},
		groups: map[groupKey]map[*holder]bool{}, overdue: map[*holder]bool{}, targets: map[targetKey]*target{},
	}
	g.resetter = resetter{log: log, open: openDevice, isDisarmed: dir.isDisarmed(), record: (&recordWriter{dir: dir, disk: g.disk, log: log}).set}
	return g, nil
}

// run acts at each deadline, until the guard is no longer needed.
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

// update makes a change under the mutex, and then does what is due. It does nothing and returns
// false if the process is ending.
func (g *guard) update(change func()) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.isExiting {
		return false
	}
	change()
	next := g.terminateDueHolders()
	g.timer.Set(min(next, g.resetter.update(boottime.Now(), g.findResetDue())))
	if !g.isTracking && g.hasHoldersWithoutDaemon() {
		g.isTracking = true
		go g.track()
	}
	if len(g.holders) == 0 {
		clear(g.leases) // each holder comes with its lease
		g.isExiting = len(g.peers) == 0 && !g.awaitsFirstPeer && !g.resetter.isRunning
		if g.isExiting {
			close(g.idle)
		}
	}
	return true
}

// terminateDueHolders ends the holders whose lease is about to end, and returns when the next ones are
// due.
func (g *guard) terminateDueHolders() (next time.Duration) {
	next = boottime.Never
	for key, group := range g.groups {
		if at := g.killTime(key); boottime.Now() < at {
			next = min(next, at)
			continue
		}
		for h := range group {
			g.terminate(h, ReasonNotRenewed, key.lease.End)
		}
	}
	return next
}

// findResetDue returns the holder for which the watchdog must reset the machine first, or nil.
func (g *guard) findResetDue() (first *resetDue) {
	note := func(h *holder, at time.Duration) {
		if first == nil || at < first.at || at == first.at && h.isTerminating() && h.ID < first.holder.ID {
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
			break // all have the same deadline
		}
	}
	return first
}

func (g *guard) extendLease(l Lease) {
	if known := g.leases[l.Session]; known != nil {
		known.End = max(known.End, l.End)
	} else {
		g.leases[l.Session] = &l
	}
}

// register adds a holder whose lock is about to be granted, or says why it cannot be fenced.
func (g *guard) register(spec *Holder) error {
	if g.holders[spec.ID] != nil {
		return nil
	}
	h := &holder{Holder: *spec, lease: g.leases[spec.Session]}
	if h.lease == nil || boottime.Now() >= g.killTime(h.groupKey()) {
		return errors.New("the lease of this host is about to end")
	}
	if spec.Watchdog != nil {
		// If this guard were killed, the daemon would make the next guard feed the device. But the
		// daemon could not tell that guard of the holders of an earlier session.
		if first := g.findResetDue(); first != nil && first.holder.Session != spec.Session {
			return errors.New("holders of an earlier session are not dead yet")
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

// add adds a holder. A known one keeps its processes, and gets the other settings. After an error
// the holder lacks some processes.
func (g *guard) add(spec *Holder) error {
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
	h.Holder = *spec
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

// remove forgets a holder.
func (g *guard) remove(h *holder) {
	g.leaveGroup(h)
	delete(g.overdue, h)
	delete(g.holders, h.ID)
	for t := range h.targets {
		g.dropTarget(h, t)
	}
}
