package table

import (
	"fmt"
	"iter"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/lockd/state/statetest"
)

// TestScripts runs the golden scripts in testdata, with several hosts sharing one state. A lock is
// named OWNER or OWNER.NAME; locks with the same OWNER belong to one process. Proposals are applied
// by `run`, or immediately after `auto on`.
func TestScripts(t *testing.T) { runScripts(t, false) }

func TestScriptsWithProcessIndexes(t *testing.T) { runScripts(t, true) }

func runScripts(t *testing.T, hasTallies bool) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		w := newWorld(t)
		if hasTallies {
			w.tallies = make(map[string]*ProcessIndex)
		}
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			w.t, w.out = t, strings.Builder{}
			for _, line := range strings.Split(strings.TrimSpace(d.Cmd+" "+argLine(d)+"\n"+d.Input), "\n") {
				if line = strings.TrimSpace(line); line != "" && line != "do" {
					w.runLine(line)
				}
			}
			if w.out.Len() == 0 {
				return "ok"
			}
			return w.out.String()
		})
	})
}

func argLine(d *datadriven.TestData) string {
	var args []string
	for _, a := range d.CmdArgs {
		args = append(args, a.String())
	}
	return strings.Join(args, " ")
}

// world is a set of hosts and the replicated state that they share.
type world struct {
	t       *testing.T
	out     strings.Builder
	state   *state.State
	view    *state.View
	index   uint64
	hosts   []*host
	locks   map[string]*namedLock
	tallies map[string]*ProcessIndex // by host and owner; nil: list own locks instead of indexing them
	auto    bool
	now     int64

	reservedIno uint64 // see Config.IsReserved
}

type host struct {
	world       *world
	name        string
	session     uint64
	seq         uint64
	table       *Table
	queued      []*statepb.Command
	findsOwners bool // respond to Waiting events with SetOwnLocks, as lockd does
}

type namedLock struct {
	Lock
	name   string
	host   *host
	waitID uint64 // set by the command report-wait
}

func (n *namedLock) owner() string { o, _, _ := strings.Cut(n.name, "."); return o }

func newWorld(t *testing.T) *world {
	w := &world{t: t, state: state.New(), locks: map[string]*namedLock{}}
	w.view = w.state.View()
	return w
}

func (w *world) Parent(ino uint64) (uint64, bool) {
	n := w.view.Node(ino)
	if n == nil {
		return 0, false
	}
	return n.Parent, true
}

func (w *world) IsEphemeralFile(ino uint64) bool { return w.view.IsEphemeral(w.view.Node(ino)) }

func (w *world) Ephemeral(ino uint64) bool {
	n := w.view.Node(ino)
	return n != nil && n.Ephemeral
}

func (w *world) View() *state.View { return w.view }

func (w *world) WaitID(l *Lock) uint64 {
	for _, n := range w.locks {
		if &n.Lock == l {
			return n.waitID
		}
	}
	return 0
}

func (w *world) FindWait(id uint64) *Lock {
	for _, n := range w.locks {
		if n.waitID == id {
			return &n.Lock
		}
	}
	return nil
}

func (w *world) DelayedLocks(wait *state.Report) iter.Seq[*Lock] {
	var held []*Lock
	for _, waiter := range w.locks {
		for _, n := range w.locks {
			if waiter.waitID == wait.ID && n.IsHeld() && n.owner() == waiter.owner() {
				held = append(held, &n.Lock)
			}
		}
	}
	return slices.Values(held)
}

func (w *world) printf(format string, args ...any) { fmt.Fprintf(&w.out, format, args...) }

func (w *world) fatalf(format string, args ...any) {
	w.t.Helper()
	w.t.Fatalf("%s\nso far: %s", fmt.Sprintf(format, args...), w.out.String())
}

func (w *world) host(name string) *host {
	for _, h := range w.hosts {
		if h.name == name {
			return h
		}
	}
	w.fatalf("no host %s", name)
	return nil
}

// parseNumber parses a script argument as a number, and stores it through the given pointer.
func (w *world) parseNumber(text string, to any) {
	w.t.Helper()
	if _, err := fmt.Sscan(text, to); err != nil {
		w.fatalf("%s: %v", text, err)
	}
}

// ino returns the inode of a path from the root; "/" is the root.
func (w *world) ino(path string) uint64 {
	ino := state.Root
	for _, name := range strings.Split(path, "/") {
		if name == "" {
			continue
		}
		n := w.view.Lookup(ino, name)
		if n == nil {
			w.fatalf("no node %s", path)
		}
		ino = n.Ino
	}
	return ino
}

func (w *world) path(ino uint64) string {
	if p := w.view.Path(ino); p != "" {
		return strings.TrimPrefix(p, "/") + map[bool]string{true: "/"}[p == "/"]
	}
	return fmt.Sprintf("#%d", ino)
}

// apply applies one entry and passes its changes to all hosts. The first entry also raises the
// format level.
func (w *world) apply(cmds ...*statepb.Command) []state.Change {
	if w.index == 0 {
		cmds = slices.Insert(cmds, 0, statetest.RaiseLevel(state.NewestLevel))
	}
	w.index++
	changes, err := w.state.Apply(w.index, state.EncodeEntry(cmds))
	if err != nil {
		w.fatalf("apply: %v", err)
	}
	w.view = w.state.View()
	for _, c := range changes {
		w.printChange(c)
		for _, h := range w.hosts {
			h.table.ApplyChange(c)
		}
	}
	w.checkHosts()
	return changes
}

// printChange prints the changes that matter for the table.
func (w *world) printChange(c state.Change) {
	who := ""
	for _, h := range w.hosts {
		if h.session == c.Session {
			who = h.name
		}
	}
	switch c.Kind {
	case state.HostGranted:
		w.printf("  %s: %s is now %v\n", who, w.path(c.Ino), c.Mode)
	case state.HostLowered:
		w.printf("  %s: %s is lowered to %v\n", who, w.path(c.Ino), c.Mode)
	case state.Recall, state.RecallCancelled:
		try := ""
		if c.IsTryLock {
			try = " (try)"
		}
		w.printf("  %s: %v of %s for %v%s\n", who, c.Kind, w.path(c.Ino), c.Wanted, try)
	case state.HostRemovable:
		w.printf("  %s: %s is removable\n", who, w.path(c.Ino))
	case state.HostRefused:
		w.printf("  %s: refused %s\n", who, w.path(c.Ino))
	case state.NodeRemoved, state.NodeMoved:
		w.printf("  %v %s\n", c.Kind, c.Name)
	case state.CommandDone:
		if c.Code != state.OK {
			w.printf("  %s: %v at %s\n", who, c.Code, w.path(c.Ino))
		}
	}
}

func (w *world) checkHosts() {
	for _, h := range w.hosts {
		if err := h.table.Check(); err != nil {
			w.fatalf("%s: %v", h.name, err)
		}
	}
}

// takeOutputs drains the output of every host's table, printing the events and queuing the proposed
// commands. It reports whether any host has commands queued.
func (w *world) takeOutputs() (any bool) {
	for _, h := range w.hosts {
		for h.table.HasOutput() {
			out := h.table.TakeOutput()
			for _, e := range out.Events {
				w.printEvent(h, e)
			}
			for _, cmd := range out.Proposals {
				h.seq++
				cmd.Session, cmd.Seq = h.session, h.seq
				w.printf("  %s proposes %s\n", h.name, w.describe(cmd))
			}
			h.queued = append(h.queued, out.Proposals...)
		}
		any = any || len(h.queued) > 0
	}
	w.checkHosts()
	return any
}

func (w *world) describe(cmd *statepb.Command) string {
	switch op := cmd.Op.(type) {
	case *statepb.Command_Acquire:
		var steps []string
		for _, s := range op.Acquire.Steps {
			x := fmt.Sprintf("%s %v→%v", w.path(s.Ino), queue.Mode(s.Keep), queue.Mode(s.Want))
			if s.Convert {
				x += " convert"
			}
			if s.Flags != 0 {
				x += " " + queue.Flags(s.Flags).String()
			}
			steps = append(steps, x)
		}
		return "acquire " + strings.Join(steps, ", ")
	case *statepb.Command_Release:
		return fmt.Sprintf("release %s keep %v", w.path(op.Release.Ino), queue.Mode(op.Release.Keep))
	case *statepb.Command_Cancel:
		return "cancel " + w.path(op.Cancel.Ino)
	case *statepb.Command_Persist:
		return fmt.Sprintf("persist %s %v", w.path(op.Persist.Ino), queue.Mode(op.Persist.Mode))
	case *statepb.Command_EndPersistence:
		return "end-persistence " + w.path(op.EndPersistence.Ino)
	case *statepb.Command_LeaveLock:
		return "leave " + w.path(op.LeaveLock.Ino)
	case *statepb.Command_Adopt:
		return "adopt " + w.path(op.Adopt.Path[len(op.Adopt.Path)-1])
	case *statepb.Command_AskInUse:
		return "ask-in-use " + w.path(op.AskInUse.Ino)
	case *statepb.Command_InUse:
		return "in-use " + w.path(op.InUse.Ino)
	case *statepb.Command_SetRemovable:
		return fmt.Sprintf("set-removable %s %v", w.path(op.SetRemovable.Ino), op.SetRemovable.Removable)
	}
	return fmt.Sprint(cmd)
}

func (w *world) printEvent(h *host, e Event) {
	name := func(l *Lock) string {
		for _, n := range w.locks {
			if &n.Lock == l {
				return n.name
			}
		}
		return "?"
	}
	switch e.Kind {
	case Granted:
		w.printf("  %s granted %v", name(e.Lock), e.Mode)
		if e.Converted {
			w.printf(" (converted)")
		}
		w.printf("\n")
	case Refused:
		w.printf("  %s refused: %v\n", name(e.Lock), e.Reason)
	case Blocking:
		by := name(e.Waiter)
		if e.Waiter == nil {
			by = fmt.Sprintf("session %d", e.Requester.Session)
		}
		w.printf("  %s blocks %s, which wants %v of %s\n", name(e.Lock), by, e.Mode, w.path(e.Ino))
	case Waiting:
		w.printf("  %s waits at %s\n", name(e.Lock), w.path(e.Ino))
		if h.findsOwners {
			l := e.Lock
			h.table.SetOwnLocks(l, w.findOwn(h, l, l.Wanted))
		}
	case Deadlock:
		w.printf("  deadlock: %s → %s\n", name(e.Lock), name(h.table.SelfDeadlock(e.Lock)))
	case Lost, Persisting, Orphaned:
		w.printf("  %s %v\n", name(e.Lock), e.Kind)
	default:
		w.printf("  %s: %v\n", h.name, e.Kind)
	}
}

// findOwn returns the locks that could conflict with l's request and have the same owner as l.
func (w *world) findOwn(h *host, l *Lock, mode queue.Mode) OwnLocks {
	byLock := map[*Lock]*namedLock{}
	for _, n := range w.locks {
		byLock[&n.Lock] = n
	}
	owner := byLock[l].owner()
	key := h.name + " " + owner
	if w.tallies != nil && w.tallies[key] == nil {
		w.tallies[key] = new(ProcessIndex)
	}
	return findOwn(h.table, l, mode, w.tallies[key], func(o *Lock) bool { return byLock[o] != nil && byLock[o].owner() == owner })
}

// applyAll applies proposed commands until there are none.
func (w *world) applyAll() {
	for range 100 {
		if !w.takeOutputs() {
			return
		}
		for _, h := range w.hosts {
			if len(h.queued) > 0 {
				cmds := h.queued
				h.queued = nil
				w.apply(cmds...)
			}
		}
	}
	w.fatalf("the hosts are still proposing commands after 100 rounds")
}

func (w *world) runLine(line string) {
	f := strings.Fields(line)
	if len(w.hosts) > 0 && f[0] != "host" {
		w.printf("%s\n", line)
	}
	w.runCommand(f[0], f[1:])
	if w.auto {
		w.applyAll()
	} else {
		w.takeOutputs()
	}
}

func (w *world) runCommand(cmd string, args []string) {
	switch cmd {
	case "host":
		w.newHost(args)
	case "auto":
		w.auto = args[0] == "on"
	case "run":
		w.applyAll()
	case "apply": // HOST: apply its proposed commands as one entry
		h := w.host(args[0])
		cmds := h.queued
		h.queued = nil
		w.apply(cmds...)
	case "mkdir", "touch", "touch-locked", "touch-key":
		w.make(args, cmd)
	case "rm", "rmdir", "rm-posix":
		w.remove(args, cmd)
	case "mv":
		w.move(args)
	case "slots": // DIR COUNT
		w.hosts[0].execute(&statepb.Command{Op: &statepb.Command_SetXattr{SetXattr: &statepb.SetXattr{
			Ino: w.ino(args[0]), Name: []byte(state.XattrSlots), Value: []byte(args[1]),
		}}})
	case "ephemeral":
		h := w.hosts[0]
		h.execute(&statepb.Command{Op: &statepb.Command_SetXattr{SetXattr: &statepb.SetXattr{
			Ino: w.ino(args[0]), Name: []byte(state.XattrEphemeral), Value: []byte("1"),
		}}})
	case "reserve":
		w.reservedIno = w.ino(args[0])
	case "lock", "lock-posix":
		w.lock(args, cmd == "lock-posix")
	case "convert":
		w.convert(args)
	case "release":
		n := w.locks[args[0]]
		n.host.table.Release(&n.Lock)
	case "commit": // LOCK
		n := w.locks[args[0]]
		n.host.execute(&statepb.Command{Op: &statepb.Command_Commit{Commit: &statepb.Commit{
			Ino: n.Ino, BaseGeneration: w.view.Node(n.Ino).Generation, Change: &statepb.Commit_Whole{Whole: []byte("v")},
		}}})
	case "leave":
		n := w.locks[args[0]]
		substitute := &namedLock{name: "former-" + n.name, host: n.host, Lock: Lock{Ino: n.Ino}}
		w.locks[substitute.name] = substitute
		n.host.table.MakeOrphan(&n.Lock, &substitute.Lock)
	case "adopt": // HOST NAME PATH MODE [FLAGS…]
		n := &namedLock{name: args[1], host: w.host(args[0]), Lock: Lock{Ino: w.ino(args[2])}}
		w.locks[n.name] = n
		_, flags := w.flags(args[3:])
		n.host.table.Adopt(&n.Lock, slices.Collect(w.view.PersistentLocks(n.Ino))[0], flags)
	case "cancel":
		n := w.locks[args[0]]
		w.printf("  has %v\n", map[bool]string{true: "something", false: "nothing"}[n.host.table.Cancel(&n.Lock)])
	case "pin":
		w.printf("  %v\n", w.host(args[0]).table.Pin(w.ino(args[1])))
	case "unpin":
		w.host(args[0]).table.Unpin(w.ino(args[1]))
	case "pause", "resume":
		w.host(args[0]).table.SetPaused(cmd == "pause")
	case "tick":
		d, err := time.ParseDuration(args[0])
		if err != nil {
			w.fatalf("tick: %v", err)
		}
		w.now += int64(d)
		for _, h := range w.hosts {
			h.table.Tick(w.now)
		}
	case "give-up-idle":
		w.host(args[0]).table.ReleaseIdle()
	case "renewed": // HOST HALFWAY END, relative to now
		half, _ := time.ParseDuration(args[1])
		end, _ := time.ParseDuration(args[2])
		w.host(args[0]).table.RenewLease(w.now+int64(half), w.now+int64(end))
	case "end-session":
		w.apply(&statepb.Command{Op: &statepb.Command_EndSession{EndSession: &statepb.EndSession{
			Session: w.host(args[0]).session, RenewedIndex: 1 << 60,
		}}})
	case "reopen":
		w.host(args[0]).beginSession()
	case "report": // HOST PATH MODE [FLAG…]: one more process of the host waits there
		h := w.host(args[0])
		mode, flags := w.flags(args[2:])
		ino := w.ino(args[1])
		h.execute(&statepb.Command{Op: &statepb.Command_Report{Report: &statepb.Report{Set: []*statepb.Reported{{
			Ino: ino, At: ino, Id: w.index, Kind: uint32(state.ReportWait), Mode: uint32(mode), Flags: uint32(flags),
		}}}}})
	case "report-wait": // LOCK
		n := w.locks[args[0]]
		n.waitID = w.index
		n.PID = 1 // a known process, so that the table asks DelayedLocks
		n.host.execute(&statepb.Command{Op: &statepb.Command_Report{Report: &statepb.Report{Set: []*statepb.Reported{{
			Ino: n.Ino, At: n.WaitsAt(), Id: n.waitID, Kind: uint32(state.ReportWait), Mode: uint32(n.Wanted), Rank: n.waiting.place,
		}}}}})
	case "report-held": // LOCK
		n := w.locks[args[0]]
		n.host.execute(&statepb.Command{Op: &statepb.Command_Report{Report: &statepb.Report{Set: []*statepb.Reported{{
			Ino: n.Ino, Id: w.index, Kind: uint32(state.ReportHeld), Mode: uint32(n.Mode),
		}}}}})
	case "withdraw-wait": // LOCK
		n := w.locks[args[0]]
		gone := []*statepb.ReportKey{{Ino: n.Ino, Id: n.waitID}}
		n.host.execute(&statepb.Command{Op: &statepb.Command_Report{Report: &statepb.Report{Gone: gone}}})
	case "restored":
		w.host(args[0]).table.RestoreView(w.view)
	case "valid": // PATH…
		for _, path := range args {
			w.printf("  %s: %v\n", path, !w.view.Node(w.ino(path)).Invalid)
		}
	case "show":
		w.show(args)
	case "blocks":
		n := w.locks[args[0]]
		w.printf("  %v\n", n.host.table.IsBlocking(&n.Lock))
	case "doubt": // LOCK: a commit of its value got no result in time
		n := w.locks[args[0]]
		n.host.table.RequireLoggedGrant(&n.Lock)
	case "count": // LOCK N: set the token counter of its resource
		n := w.locks[args[0]]
		w.parseNumber(args[1], &n.resource.host.tokenCount)
	default:
		w.fatalf("unknown command %s", cmd)
	}
}

// newHost implements the script command "host NAME [cohort=N] [idlemax=N] [idlefor=D] [rarefor=D]
// [writefor=D] [maxlocks=N] [maxwaiters=N] [maxgrants=N]". Idle locks stay for an hour by default.
func (w *world) newHost(args []string) {
	cfg := Config{Tree: w, Reports: w, IdleTimeout: time.Hour, ShortIdleTimeout: time.Hour}
	cfg.IsReserved = func(ino uint64) bool { return ino == w.reservedIno }
	for _, a := range args[1:] {
		key, val, _ := strings.Cut(a, "=")
		switch key {
		case "cohort":
			w.parseNumber(val, &cfg.CohortSize)
		case "idlemax":
			w.parseNumber(val, &cfg.MaxIdle)
		case "idlefor":
			cfg.IdleTimeout, _ = time.ParseDuration(val)
		case "rarefor":
			cfg.ShortIdleTimeout, _ = time.ParseDuration(val)
		case "writefor":
			cfg.UnusedWriteTimeout, _ = time.ParseDuration(val)
		case "maxlocks":
			w.parseNumber(val, &cfg.MaxLocks)
		case "maxgrants":
			w.parseNumber(val, &cfg.MaxGrants)
		case "maxwaiters":
			w.parseNumber(val, &cfg.MaxWaiters)
		default:
			w.fatalf("unknown host option %s", a)
		}
	}
	h := &host{world: w, name: args[0], table: New(cfg), findsOwners: true}
	w.hosts = append(w.hosts, h)
	h.beginSession()
	w.out.Reset()
}

func (h *host) beginSession() {
	changes := h.world.apply(&statepb.Command{Op: &statepb.Command_OpenSession{OpenSession: &statepb.OpenSession{
		Host: h.name, Nonce: h.world.index,
	}}})
	h.session, h.seq, h.queued = changes[len(changes)-1].Session, 0, nil
	h.table.StartSession(h.session, h.world.view.TokenBase())
}

// execute applies one command for the host immediately, and returns its result.
func (h *host) execute(cmd *statepb.Command) state.Change {
	if len(h.queued) > 0 {
		h.world.fatalf("%s has proposals that are not applied", h.name)
	}
	h.seq++
	cmd.Session, cmd.Seq = h.session, h.seq
	changes := h.world.apply(cmd)
	return changes[len(changes)-1]
}

func (w *world) make(args []string, cmd string) {
	h := w.hosts[0]
	if len(args) > 1 {
		h = w.host(args[1])
	}
	dir, name := split(args[0])
	h.execute(&statepb.Command{Op: &statepb.Command_Make{Make: &statepb.Make{
		Parent: w.ino(dir), Name: []byte(name), Dir: cmd == "mkdir", Lock: cmd == "touch-locked" || cmd == "touch-key",
		KeyFile: cmd == "touch-key",
	}}})
}

func split(path string) (dir, name string) {
	i := strings.LastIndex(path, "/")
	if i < 0 {
		return "/", path
	}
	return path[:i], path[i+1:]
}

// remove implements the script commands rm, rmdir and rm-posix, which take HOST PATH.
func (w *world) remove(args []string, cmd string) {
	dir, name := split(args[1])
	w.host(args[0]).execute(&statepb.Command{Op: &statepb.Command_Remove{Remove: &statepb.Remove{
		Parent: w.ino(dir), Name: []byte(name), Dir: cmd == "rmdir", Posix: cmd == "rm-posix",
	}}})
}

// move implements the script command "mv HOST FROM TO".
func (w *world) move(args []string) {
	dir, name := split(args[1])
	todir, to := split(args[2])
	w.host(args[0]).execute(&statepb.Command{Op: &statepb.Command_Rename{Rename: &statepb.Rename{
		Parent: w.ino(dir), Name: []byte(name), NewParent: w.ino(todir), NewName: []byte(to),
	}}})
}

func (w *world) flags(args []string) (mode queue.Mode, flags queue.Flags) {
	mode, ok := queue.ParseMode(args[0])
	if !ok {
		w.fatalf("no mode %s", args[0])
	}
	for _, a := range args[1:] {
		f, ok := parseFlag(a)
		if !ok {
			w.fatalf("no flag %s", a)
		}
		flags |= f
	}
	return mode, flags
}

// lock implements the script command "lock HOST NAME PATH MODE [FLAGS…]". Like lockd, it tries the
// cache first. It also implements the command "lock-posix", which takes a lock that survives the
// unlinking of its file.
func (w *world) lock(args []string, outlivesName bool) {
	h := w.host(args[0])
	mode, flags := w.flags(args[3:])
	n := &namedLock{name: args[1], host: h, Lock: Lock{Ino: w.ino(args[2]), OutlivesName: outlivesName}}
	if _, task, hasTask := strings.Cut(n.name, "#"); hasTask { // P.x#2 belongs to task 2 of P
		w.parseNumber(task, &n.Task)
	}
	w.locks[args[1]] = n
	l := &n.Lock
	if h.table.TryRequest(l, mode, flags) {
		w.printf("  %s has %v from the cache\n", n.name, mode)
		return
	}
	h.table.Request(l, mode, flags, w.findOwn(h, l, mode))
}

// convert implements the script command "convert NAME MODE [FLAGS…]".
func (w *world) convert(args []string) {
	n := w.locks[args[0]]
	mode, flags := w.flags(args[1:])
	l := &n.Lock
	if n.host.table.TryConvert(l, mode, flags) {
		w.printf("  %s converted to %v from the cache\n", n.name, mode)
		return
	}
	n.host.table.Convert(l, mode, flags, w.findOwn(n.host, l, mode))
}

// show implements the script command "show HOST", which prints that host's host locks and local
// locks.
func (w *world) show(args []string) {
	t := w.host(args[0]).table
	for r := range t.HostLocks() {
		w.printf("  %s host %v in use %v", w.path(r.Ino), r.Mode, r.InUse)
		if r.Raising != queue.None {
			w.printf(" asked %v", r.Raising)
		}
		if r.Wanted != queue.None {
			w.printf(" recalled for %v", r.Wanted)
		}
		if r.Cached {
			w.printf(" idle")
		}
		w.printf("\n")
	}

	for l := range t.AllLocks() {
		for _, n := range w.locks {
			if &n.Lock != l {
				continue
			}
			w.printf("  %s %v", n.name, l.Mode)
			if l.IsWaiting() {
				w.printf(" waits for %v at %s", l.Wanted, w.path(l.WaitsAt()))
			}
			if l.Token != 0 {
				w.printf(" token %d+%d", l.Token>>20, l.Token&(1<<20-1))
			}
			w.printf("\n")
		}
	}
}

// parseFlag is the inverse of queue.Flags.String for a single flag.
func parseFlag(name string) (f queue.Flags, ok bool) {
	for f = 1; f != 0 && f.String() != name; f <<= 1 {
	}
	return f, f != 0
}
