// This file is the guard of the default fence: a second process, which each daemon starts for itself.
// It has no state of its own. It sleeps until the daemon wakes it, the daemon exits, or the lease runs
// low, and then reads from the roster what it has to do.

package guard

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/fence/search"
	"github.com/lockfs/lockfs/fs/lease"
	"github.com/lockfs/lockfs/lockd/boottime"
	"github.com/lockfs/lockfs/lockd/roster"
)

// defaultArgument is the argv[1] of a default guard.
const defaultArgument = "default"

// DefaultOptions are the arguments of StartDefault.
type DefaultOptions struct {
	DataDir, LogFormat string
	Host               string // for the history

	Roster     *os.File
	RosterPath string // removed once nobody needs it; empty if the roster has no name

	// Link is one end of a socket pair. A byte from the daemon says that a hold is due, and one from
	// the guard that it has finished with a hold. EOF tells the guard that the daemon has exited.
	Link *os.File
}

// StartDefault starts a default guard. The guard is in force as soon as StartDefault returns, because
// it misses nothing while it starts.
func StartDefault(o DefaultOptions) (*os.Process, error) {
	process := exec.Command("/proc/self/exe")
	process.Args = []string{processName, defaultArgument}
	process.Env = []string{"GOMAXPROCS=4", "FORMAT=" + o.LogFormat, "HOST=" + o.Host, "ROSTER=" + o.RosterPath}
	process.Dir = o.DataDir
	process.Stderr = os.Stderr
	process.ExtraFiles = []*os.File{o.Roster, o.Link}
	process.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // so that Ctrl-C does not reach it
	err := process.Start()
	return process.Process, err
}

// A defaultGuard holds the state of a default guard's main loop.
type defaultGuard struct {
	roster *roster.Roster
	link   *os.File
	host   string
	log    *slog.Logger
	disk   *worker
	spared []uint32 // the daemon and this process

	hasDaemonExited bool
	sweptAt         time.Duration // the last stage of a lease that has been acted on
	sweeps          sync.WaitGroup
	lookAgain       chan struct{} // a hold may be due without a wakeup from the daemon

	mu     sync.Mutex
	active map[*roster.Record[roster.Hold]]bool // holds whose holders are being terminated
}

// defaultMain is a default guard's main function, and returns its exit code.
func defaultMain() int {
	if err := runDefault(); err != nil {
		fmt.Fprintln(os.Stderr, processName+":", err)
		return 1
	}
	return 0
}

func runDefault() error {
	signal.Notify(make(chan os.Signal, 1), unix.SIGHUP, unix.SIGINT, unix.SIGQUIT, unix.SIGTERM, unix.SIGPIPE)
	_ = os.WriteFile("/proc/self/comm", []byte(processName), 0) // only for process listings

	shared, err := roster.Open(os.NewFile(3, "roster"))
	if err != nil {
		return fmt.Errorf("open the roster: %w", err)
	}
	timer, err := boottime.NewTimer()
	if err != nil {
		return err
	}
	daemon, err := unix.GetsockoptUcred(4, unix.SOL_SOCKET, unix.SO_PEERCRED)
	if err != nil {
		return fmt.Errorf("identify the daemon: %w", err)
	}
	g := &defaultGuard{
		roster: shared, link: os.NewFile(4, "link"), host: os.Getenv("HOST"), log: newLogger(os.Getenv("FORMAT"), stderr), disk: newWorker(),
		spared: []uint32{uint32(daemon.Pid), uint32(os.Getpid())}, active: map[*roster.Record[roster.Hold]]bool{},
		lookAgain: make(chan struct{}, 1),
	}
	if err := errors.Join(lockMemory(), raisePriority()); err != nil {
		g.log.Debug("the guard of the default fence may be late on a busy machine", "why", err)
	}

	g.run(timer)
	if !g.hasStaleHolds() {
		_ = os.Remove(os.Getenv("ROSTER")) // the next daemon may have done so
	}
	g.disk.finish()
	stderr.Flush(finishTimeout)
	return nil
}

// run returns when the daemon has exited, and its holders have been dealt with.
func (g *defaultGuard) run(timer *boottime.Timer) {
	wakeups := make(chan struct{}, 1)
	go func() {
		defer close(wakeups)
		for buf := make([]byte, 4096); ; {
			if _, err := g.link.Read(buf); err != nil {
				return
			}
			signalOnce(wakeups)
		}
	}()

	for isWoken := true; !g.hasDaemonExited; {
		timer.Set(g.sweepDueHolds(isWoken))
		select {
		case _, isWoken = <-wakeups:
			g.hasDaemonExited = !isWoken
		case <-g.lookAgain:
			isWoken = true
		case <-timer.C:
			isWoken = false
		}
	}
	g.sweepDueHolds(true)
	g.sweeps.Wait()
}

func signalOnce(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// gracePeriod returns the time between SIGTERM and SIGKILL, which is the same as for `lockfs run`.
func gracePeriod(ttl time.Duration) time.Duration {
	return lease.Reading{SessionTTL: ttl}.DefaultGrace()
}

// advanceStage reports whether the lease has reached a new stage, and returns when to ask again. The
// guard terminates all holders at the first stage, and at the later ones those that were granted a
// lock or have lost their watcher since.
func (g *defaultGuard) advanceStage(now time.Duration) (isReached bool, next time.Duration) {
	end, ttl := g.roster.Lease()
	next = now + ttl/4 // the first stage of a new session is further away than that
	killAt := end - KillMargin(ttl)
	for _, stage := range []time.Duration{killAt - gracePeriod(ttl), killAt, end} {
		switch {
		case stage > now:
			next = min(next, stage)
		case stage > g.sweptAt:
			isReached = true
		}
	}
	if isReached {
		g.sweptAt = now
	}
	return isReached && !g.roster.IsAlone.Load(), next
}

// sweepDueHolds starts terminating the holders that are due, and returns when to call it again.
func (g *defaultGuard) sweepDueHolds(isWoken bool) (next time.Duration) {
	now := boottime.Now()
	end, _ := g.roster.Lease()
	isLeaseLow, next := g.advanceStage(now)
	if g.roster.IsRetired.Load() {
		return boottime.Never
	}
	if !isWoken && !isLeaseLow {
		return next
	}

	var due []roster.Seen[roster.Hold]
	for hold := range roster.All[roster.Hold](g.roster) {
		if !hold.Flags.Has(roster.Lost) {
			hold.Data.LostAt, hold.Data.Cause = now, roster.SessionLost
		}
		if g.hasDaemonExited && !hold.Flags.Has(roster.Lost) {
			hold.Data.Cause = roster.DaemonDied
			hold.Record().Data = hold.Data // for the next daemon
			hold.Record().Set(roster.Lost)
		}
		isEnding := isLeaseLow || (g.hasDaemonExited && !g.roster.IsAlone.Load())
		isHeld := hold.Flags.Has(roster.Held)
		if (hold.Flags.Has(roster.Due|roster.Terminating) || (isEnding && isHeld)) && !g.isActive(hold) {
			due = append(due, hold)
		}
	}

	if newEnd, _ := g.roster.Lease(); newEnd != end && isLeaseLow && !g.hasDaemonExited {
		return g.sweepDueHolds(isWoken) // the holds may belong to a new session
	}
	if len(due) > 0 {
		g.startSweeps(due, end)
	}
	return next
}

// openingPause is the time between two searches for a holder whose open has not returned yet.
const openingPause = 20 * time.Millisecond

// startSweeps finds the processes of the given holds, and terminates them in the background. It
// searches in the main loop, so that the holds that fall due meanwhile share the next search.
func (g *defaultGuard) startSweeps(due []roster.Seen[roster.Hold], leaseEnd time.Duration) {
	query := search.Query{Roster: g.roster, HasDaemonExited: g.hasDaemonExited, Spared: g.spared}
	for _, hold := range due {
		query.Holds = append(query.Holds, hold.Copy)
	}
	all := query.Run()
	if g.roster.IsRetired.Load() {
		return
	}

	sweeps := map[sweepKind]*sweep{}
	_, ttl := g.roster.Lease()
	for i, hold := range due {
		if all[i].IsOpening && hold.Flags.Has(roster.Due) && boottime.Now() < hold.Data.LostAt+gracePeriod(ttl) {
			time.AfterFunc(openingPause, func() { signalOnce(g.lookAgain) })
			continue
		}
		kind := sweepKind{isSupervised: all[i].IsSupervised, isUrgent: hold.Flags.Has(roster.Urgent)}
		// `lockfs run` may act later than the guard would, and the lease may yet be renewed.
		isEarly := kind.isSupervised && !hold.Flags.Has(roster.Due) && !g.hasDaemonExited && boottime.Now() < leaseEnd
		// The flag keeps the lock in force, and fails if the holder has released it meanwhile.
		if len(all[i].Holders) == 0 || isEarly || !hold.Change(roster.Held, roster.Terminating, 0) {
			g.finish(hold, query.HasDaemonExited)
			continue
		}
		if sweeps[kind] == nil {
			sweeps[kind] = newSweep(g, kind, query)
		}
		sweeps[kind].add(hold, all[i])
		g.setActive(hold, true)
	}
	g.wakeDaemon()

	for _, s := range sweeps {
		g.sweeps.Go(func() { s.run(leaseEnd) })
	}
}

// finish records that the guard is done with a hold.
func (g *defaultGuard) finish(hold roster.Seen[roster.Hold], hasDaemonExited bool) {
	done := roster.Terminating | hold.Flags&roster.Due
	if hasDaemonExited {
		done |= roster.Held
	}
	hold.Change(0, 0, done)
}

func (g *defaultGuard) wakeDaemon() {
	// If this fails, the daemon has exited or has not read the last wakeup yet.
	_ = unix.Sendto(int(g.link.Fd()), []byte{0}, unix.MSG_DONTWAIT|unix.MSG_NOSIGNAL, nil)
}

func (g *defaultGuard) isActive(hold roster.Seen[roster.Hold]) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.active[hold.Record()] && hold.Flags.Has(roster.Terminating)
}

func (g *defaultGuard) setActive(hold roster.Seen[roster.Hold], isActive bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if isActive {
		g.active[hold.Record()] = true
	} else {
		delete(g.active, hold.Record())
	}
}

// hasStaleHolds reports whether the roster lists holders that the next daemon must know about.
func (g *defaultGuard) hasStaleHolds() bool {
	holds := slices.Collect(roster.All[roster.Hold](g.roster))
	return !g.roster.IsRetired.Load() && slices.ContainsFunc(holds, func(h roster.Seen[roster.Hold]) bool { return h.Flags.Has(roster.Held) })
}
