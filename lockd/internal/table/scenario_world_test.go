package table_test

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// This file runs a small scenario on real tables and one real state, without failures, sessions
// that expire, or deadlock verdicts.

const (
	ms    = int64(time.Millisecond)
	never = int64(math.MaxInt64)

	// These follow lockd's reporter and ticker.
	reportAfter  = 50 * ms
	recheckEvery = 100 * ms
	tickEvery    = 25 * ms
)

// paths is the tree in preorder. A node's inode number is its index plus state.Root.
var paths = [...]string{"/", "/a/", "/a/b/", "/a/b/u", "/a/b/v", "/a/x", "/a/y", "/c/", "/c/1", "/z"}

const semaphoreNode, slotNode = 7, 8

func isDir(node int) bool { return strings.HasSuffix(paths[node], "/") }
func isBelow(node, dir int) bool {
	return node != dir && isDir(dir) && strings.HasPrefix(paths[node], paths[dir])
}
func inoOf(node int) uint64 { return state.Root + uint64(node) }

// A use is one lock in a program. The process waits for pause, and then requests the lock.
type use struct {
	pause int64
	node  int
	mode  queue.Mode
	flags queue.Flags
	limit int64      // 0: no timeout
	then  queue.Mode // the mode to convert to halfway through hold, or None
	hold  int64      // after this time the process releases all its locks
	keeps bool       // instead, it goes on to the next use

	isByWorker bool // a task has another one take the lock, and waits for that
}

type program struct {
	host   int
	isTask bool // it is a task of its host's server, and not a process of its own
	uses   []use
}

type scenario struct {
	latency      []int64 // of each host's messages, one way
	oldHosts     int     // the first this many hosts ignore the order, as release 0.8 does
	checksTables bool    // check the tables' invariants after each step, which is slow
	reloadEvery  int64   // the mean time between the reloads of a host; 0: never
	hasSlots     bool    // /c/ is a semaphore
	programs     []program
}

func (s *scenario) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "latencies %v µs, %d old hosts, reloads every %d ms\n", scaled(s.latency, 1000), s.oldHosts, s.reloadEvery/ms)
	for i, p := range s.programs {
		fmt.Fprintf(&b, "  p%d on h%d:", i, p.host)
		if p.isTask {
			b.WriteString(" task")
		}
		for _, u := range p.uses {
			fmt.Fprintf(&b, " [after %d ms %v %s", u.pause/ms, u.mode, paths[u.node])
			if u.flags != 0 {
				fmt.Fprintf(&b, " %v", u.flags)
			}
			if u.isByWorker {
				b.WriteString(" by a worker")
			}
			if u.limit > 0 {
				fmt.Fprintf(&b, " wait=%dms", u.limit/ms)
			}
			if u.then != queue.None {
				fmt.Fprintf(&b, " then %v", u.then)
			}
			if u.keeps {
				b.WriteString(" and keep]")
			} else {
				fmt.Fprintf(&b, " for %d ms]", u.hold/ms)
			}
		}
		b.WriteByte('\n')
	}
	return b.String()
}

func scaled(list []int64, unit int64) (out []int64) {
	for _, x := range list {
		out = append(out, x/unit)
	}
	return out
}

type logEntry struct {
	at      int64
	changes []state.Change
	view    *state.View
}

type proposal struct {
	due      int64
	commands []*statepb.Command
}

type world struct {
	*scenario
	rng     *rand.Rand // jitter of the messages
	now     int64
	state   *state.State
	log     []logEntry
	hosts   []*host
	procs   []*proc
	waiting []*lock // in order of arrival
	held    []*lock
	trace   *strings.Builder

	findings     map[string]string // the first description of each kind
	lastActivity int64             // when a process last saw or did anything
	quietEntries int
	idleSince    int64
	claimedUntil [len(paths)]int64 // see noteExcuses
	grants       int
}

func newWorld(s *scenario, seed uint64) *world {
	w := &world{scenario: s, rng: rand.New(rand.NewPCG(seed, 1)), state: state.New()}
	setUp := []*statepb.Command{{Op: &statepb.Command_RaiseLevel{RaiseLevel: &statepb.RaiseLevel{Level: state.NewestLevel}}}}
	w.appendEntry(setUp)
	setUp = nil
	for i := range s.latency {
		open := &statepb.OpenSession{Host: string(rune('a' + i)), Nonce: uint64(i + 1)}
		setUp = append(setUp, &statepb.Command{Op: &statepb.Command_OpenSession{OpenSession: open}})
	}
	for _, c := range w.appendEntry(setUp) {
		if c.Kind == state.SessionOpened {
			w.hosts = append(w.hosts, &host{world: w, id: len(w.hosts), session: c.Session, applyAt: never, tickAt: w.rng.Int64N(tickEvery)})
		}
	}
	setUp = nil
	for node, path := range paths[1:] {
		parent := node
		for !isBelow(node+1, parent) {
			parent--
		}
		op := &statepb.Make{Parent: inoOf(parent), Name: []byte(strings.Trim(path[len(paths[parent]):], "/")), Dir: isDir(node + 1)}
		setUp = append(setUp, w.hosts[0].numbered(&statepb.Command{Op: &statepb.Command_Make{Make: op}}))
	}
	if s.hasSlots {
		op := &statepb.SetXattr{Ino: inoOf(semaphoreNode), Name: []byte(state.XattrSlots), Value: []byte("1")}
		setUp = append(setUp, w.hosts[0].numbered(&statepb.Command{Op: &statepb.Command_SetXattr{SetXattr: op}}))
	}
	w.appendEntry(setUp)

	for _, h := range w.hosts {
		h.applied, h.lastSeq = len(w.log), h.seq
		h.unanswered = nil
		h.newTable()
		h.table.StartSession(h.session, 0)
	}
	for i, p := range s.programs {
		w.procs = append(w.procs, &proc{host: w.hosts[p.host], number: i, isTask: p.isTask, uses: p.uses, due: p.uses[0].pause})
	}
	return w
}

func (w *world) tracef(format string, args ...any) {
	fmt.Fprintf(w.trace, "%9.1f "+format+"\n", append([]any{float64(w.now) / float64(ms)}, args...)...)
}

func (w *world) find(kind, format string, args ...any) {
	if _, isKnown := w.findings[kind]; isKnown {
		return
	}
	if w.findings == nil {
		w.findings = make(map[string]string)
	}
	w.findings[kind] = fmt.Sprintf("at %d ms: ", w.now/ms) + fmt.Sprintf(format, args...)
	if w.trace != nil {
		w.tracef("*** %s: %s", kind, w.findings[kind])
	}
}

func (w *world) appendEntry(commands []*statepb.Command) []state.Change {
	changes, err := w.state.Apply(uint64(len(w.log)+1), state.EncodeEntry(commands))
	if err != nil {
		panic(err)
	}
	w.log = append(w.log, logEntry{w.now, changes, w.state.View()})
	return changes
}

// run runs the scenario in simulated time, until all processes have finished or seem stuck.
func (w *world) run() {
	for slices.ContainsFunc(w.procs, func(p *proc) bool { return p.phase != finished }) {
		p := slices.MinFunc(w.procs, func(a, b *proc) int { return cmp.Compare(a.due, b.due) })
		h := slices.MinFunc(w.hosts, func(a, b *host) int { return cmp.Compare(a.nextEventAt(), b.nextEventAt()) })
		at := min(p.due, h.nextEventAt())
		w.now = max(w.now, at)
		w.checkProgress()
		w.noteHoldersAtDirectories()
		w.noteProcessesPastDirectories()
		w.noteOwnWaitsAbove()
		if p.due == never && w.now-w.lastActivity > hangAfter {
			w.find("hang", "%v wait, and %v hold", w.waiting, w.held)
			return
		}

		switch at {
		case h.tickAt:
			h.tick()
		case h.applyAt:
			h.apply()
		case p.due:
			p.step()
		default:
			h.commit()
		}
	}
}
