package table_test

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// This file plays the part of package lockd in a scenario.

type host struct {
	*world
	id                    int
	session, seq, lastSeq uint64 // lastSeq has a result
	table                 *table.Table
	applied               int
	outbox                []proposal
	applyAt, tickAt       int64
	reloadAt              int64
	unanswered            []*statepb.Command
	checkedAt             int64
	lastID                uint64
	gone                  []*statepb.ReportKey
	hasEndedWaits         bool
}

// The next seven methods implement table.Tree and table.Reports.

func (h *host) View() *state.View { return h.log[h.applied-1].view }
func (h *host) Parent(ino uint64) (uint64, bool) {
	return h.View().Node(ino).Parent, true
}
func (h *host) Ephemeral(uint64) bool { return false }

func (h *host) IsEphemeralFile(uint64) bool { return false }

func (h *host) WaitID(l *table.Lock) uint64 {
	if k := l.User.(*lock); k.isWaitReported {
		return k.waitID
	}
	return 0
}

func (h *host) FindWait(id uint64) *table.Lock {
	for _, k := range h.waiting {
		if k.proc.host == h && k.isWaitReported && k.waitID == id {
			return &k.Lock
		}
	}
	return nil
}

func (h *host) DelayedLocks(wait *state.Report) iter.Seq[*table.Lock] {
	return func(yield func(*table.Lock) bool) {
		for _, k := range h.held {
			if k.PID == wait.Tgid && k.isHeldReported && !yield(&k.Lock) {
				return
			}
		}
	}
}

func (h *host) newTable() {
	cfg := table.Config{Tree: h}
	if !h.isOld() {
		cfg.Reports = h
	}
	h.table = table.New(cfg)
	h.reloadAt = never
	if h.reloadEvery > 0 {
		h.reloadAt = h.now + h.rng.Int64N(2*h.reloadEvery)
	}
}

// reload continues the session in a new table. Like the daemon, it first waits for try-locks to end.
func (h *host) reload() {
	waiting := slices.DeleteFunc(slices.Clone(h.waiting), func(k *lock) bool { return k.proc.host != h })
	if slices.ContainsFunc(waiting, func(k *lock) bool { return table.NeverWaitsForHolder(k.wanted, k.flags) }) {
		return
	}
	if h.trace != nil {
		h.tracef("h%d: reload", h.id)
	}
	h.quietEntries = -maxQuietEntries // its waits are reported again
	hostLocks := h.table.ExportHostLocks()
	h.newTable()
	h.table.SetTime(h.now)
	h.table.ImportSession(h.session, h.View(), hostLocks, h.unanswered)
	h.table.SetPaused(true)
	for _, k := range h.held {
		if k.proc.host != h {
			continue
		}
		held := k.Export()
		k.reset()
		if !h.table.RestoreLock(&k.Lock, held) {
			h.find("lost lock", "%v did not survive a reload", k)
		}
	}
	for _, k := range waiting {
		if k.IsHeld() {
			h.table.Convert(&k.Lock, k.wanted, k.flags, k.ownLocks())
		} else {
			k.reset()
			h.table.Request(&k.Lock, k.wanted, k.flags, k.ownLocks())
		}
	}
	h.table.FinishReload(h.View())
	h.table.SetPaused(false)
	h.flush()
	for _, k := range waiting { // a request can be blocked by one that was replayed after it
		if k.IsWaiting() && h.table.DependsOnOwners(&k.Lock, k.Wanted) {
			h.table.SetOwnLocks(&k.Lock, k.ownLocks())
			h.flush()
		}
	}
}

func (h *host) isOld() bool { return h.id < h.oldHosts }

func (h *host) delay() int64 { return h.latency[h.id]/2 + h.rng.Int64N(h.latency[h.id]) }

func (h *host) numbered(c *statepb.Command) *statepb.Command {
	h.seq++
	c.Session, c.Seq = h.session, h.seq
	h.unanswered = append(h.unanswered, c)
	return c
}

func (h *host) send(commands []*statepb.Command) {
	if len(commands) > 0 {
		h.outbox = append(h.outbox, proposal{h.now + h.delay(), commands})
	}
}

// commit appends the host's oldest proposal to the log.
func (h *host) commit() {
	commands := h.outbox[0].commands
	h.outbox = h.outbox[1:]
	changes := h.appendEntry(commands)
	h.quietEntries++
	if h.trace != nil {
		h.traceEntry(commands, changes)
	}
	for _, o := range h.hosts {
		o.applyAt = min(o.applyAt, h.now+o.delay())
	}
}

// apply passes the next entry to the table.
func (h *host) apply() {
	h.applied++
	h.table.SetTime(h.now)
	for _, c := range h.log[h.applied-1].changes {
		if c.Kind == state.CommandDone && c.Session == h.session {
			h.lastSeq = c.Seq
			h.unanswered = h.unanswered[1:]
		}
		h.table.ApplyChange(c)
	}
	h.flush()
	h.applyAt = never
	if h.applied < len(h.log) {
		h.applyAt = max(h.now, h.log[h.applied].at+h.delay())
	}
}

// flush does what lockd's collectTableOutput does.
func (h *host) flush() {
	var commands []*statepb.Command
	for h.table.HasOutput() {
		out := h.table.TakeOutput()
		if len(out.Proposals) > 0 && h.hasEndedWaits && !h.isOld() {
			commands = append(commands, h.reportCommand(nil))
		}
		for _, c := range out.Proposals {
			commands = append(commands, h.numbered(c))
		}
		for _, e := range out.Events {
			switch k := e.Lock.User.(*lock); e.Kind {
			case table.Granted:
				k.granted()
			case table.Refused:
				k.failed()
			case table.Waiting:
				if k.IsWaiting() {
					h.table.SetOwnLocks(&k.Lock, k.ownLocks())
				}
			}
		}
	}
	h.send(commands)
	if h.checksTables {
		if err := h.table.Check(); err != nil {
			h.find("invariant", "h%d: %v", h.id, err)
		}
	}
}

func (h *host) reportCommand(set []*statepb.Reported) *statepb.Command {
	op := &statepb.Report{Gone: h.gone, Set: set}
	h.gone, h.hasEndedWaits = nil, false
	return h.numbered(&statepb.Command{Op: &statepb.Command_Report{Report: op}})
}

func (k *lock) currentPlace() place {
	first, rank := k.proc.table.Place(&k.Lock)
	return place{k.WaitsAt(), first, rank}
}

// report reports the locks and waits that began before the given time, and the waits that have moved.
func (h *host) report(before int64, rechecks bool) {
	var set []*statepb.Reported
	add := func(k *lock, kind state.ReportKind, id uint64, mode queue.Mode) *statepb.Reported {
		set = append(set, &statepb.Reported{Ino: k.Ino, Id: id, Kind: uint32(kind), Mode: uint32(mode), Flags: uint32(k.Flags), Pid: k.PID, Tgid: k.PID})
		return set[len(set)-1]
	}
	for _, k := range h.held {
		if k.proc.host == h && !k.isHeldReported && k.since <= before {
			k.isHeldReported = true
			add(k, state.ReportHeld, k.heldID, k.Mode)
		}
	}
	for _, k := range h.waiting {
		if k.proc.host != h {
			continue
		}
		isNew := !k.isWaitReported && k.since <= before && k.seq <= h.lastSeq
		hasMoved := k.isWaitReported && rechecks && k.place != k.currentPlace()
		if !isNew && !hasMoved {
			if !k.isWaitReported {
				break
			}
			continue
		}
		k.isWaitReported, k.place = true, k.currentPlace()
		r := add(k, state.ReportWait, k.waitID, k.wanted)
		r.At, r.First, r.Rank = k.place.at, k.place.first, k.place.rank
		if k.IsConverting() {
			r.Kind = uint32(state.ReportConversion)
		}
	}
	if len(set)+len(h.gone) > 0 {
		h.send([]*statepb.Command{h.reportCommand(set)})
	}
}

func (h *host) tick() {
	h.tickAt = h.now + tickEvery + h.rng.Int64N(ms)
	h.table.Tick(h.now)
	h.flush()
	if h.now >= h.reloadAt {
		h.reload()
	}
	rechecks := h.now-h.checkedAt >= recheckEvery
	if rechecks {
		h.checkedAt = h.now
	}
	h.report(h.now-reportAfter, rechecks)
}

func (h *host) nextEventAt() int64 {
	at := min(h.tickAt, h.applyAt)
	if len(h.outbox) > 0 {
		at = min(at, h.outbox[0].due)
	}
	return at
}

func (h *host) traceEntry(commands []*statepb.Command, changes []state.Change) {
	name := func(ino uint64) string { return paths[ino-state.Root] }
	var words []string
	for _, c := range commands {
		for _, s := range c.GetAcquire().GetSteps() {
			words = append(words, fmt.Sprintf("raise %s %v→%v", name(s.Ino), queue.Mode(s.Keep), queue.Mode(s.Want)))
			if queue.Flags(s.Flags)&queue.HeadQue != 0 {
				words[len(words)-1] += " (headque)"
			}
		}
		if op := c.GetRelease(); op != nil {
			words = append(words, fmt.Sprintf("lower %s to %v", name(op.Ino), queue.Mode(op.Keep)))
		}
		if op := c.GetCancel(); op != nil {
			words = append(words, "cancel "+name(op.Ino))
		}
		if op := c.GetInUse(); op != nil {
			words = append(words, "in use "+name(op.Ino))
		}
		for _, k := range c.GetReport().GetGone() {
			words = append(words, fmt.Sprintf("withdraw %d", k.Id))
		}
		for _, r := range c.GetReport().GetSet() {
			if r.At == 0 {
				words = append(words, fmt.Sprintf("report %d: p%d holds", r.Id, r.Pid-1))
			} else {
				words = append(words, fmt.Sprintf("report %d: p%d waits at %s", r.Id, r.Pid-1, name(r.At)))
			}
		}
	}
	for _, c := range changes {
		if c.Kind == state.HostGranted {
			i := slices.IndexFunc(h.hosts, func(o *host) bool { return o.session == c.Session })
			words = append(words, fmt.Sprintf("=> h%d has %s %v", i, name(c.Ino), c.Mode))
		}
	}
	h.tracef("    h%d: %s", h.id, strings.Join(words, ", "))
}
