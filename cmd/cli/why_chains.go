package cli

import (
	"bufio"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/output"
)

const (
	// maxChain limits how deeply a printed chain of blockers is nested.
	maxChain = 32
	// fewBlockers is the threshold for abbreviating a waiting request's list of blockers. A list
	// that is longer than this is abbreviated if it repeats the list printed for the previous
	// request in the queue.
	fewBlockers = 3
	// maxHolderWaits limits the requests that printHolderWaits prints. A server can have thousands.
	maxHolderWaits = 10
)

// chainPrinter prints the chains of processes that block the requests for one resource, as shown by
// `lockfs why`. It expands each request only once, so the output is linear in the number of
// requests.
type chainPrinter struct {
	out       *bufio.Writer
	now       time.Time
	conflicts conflictFinder
	waits     waitIndex

	// inTheWay starts with the report's holders, and gains those that the chains lead to.
	inTheWay holderList
	// holders is the set of processes that hold a lock on the resource, or on a path above or below
	// it.
	holders   map[string]bool
	ahead     map[string]bool     // processes whose request for the resource was printed
	followed  map[requestKey]bool // requests that were printed as part of a chain
	explained map[requestKey]bool // requests whose blockers were printed, or will be
	// lastBlockers lists the processes that block the previously printed request, except those that
	// are merely queued ahead of it.
	lastBlockers []string
}

// requestKey identifies a waiting request by its file and its position in the queue.
type requestKey struct {
	path  string
	place int
}

func keyOf(request control.Lock) requestKey { return requestKey{request.Path, request.QueuePosition} }

func newChainPrinter(out *bufio.Writer, now time.Time, r lockReport) *chainPrinter {
	p := &chainPrinter{
		out: out, now: now, waits: r.waits, inTheWay: r.listHolders(),
		conflicts: conflictFinder{mount: r.mount, nearby: map[string]map[string][]control.Lock{}},
		holders:   map[string]bool{}, ahead: map[string]bool{}, followed: map[requestKey]bool{}, explained: map[requestKey]bool{},
	}

	for _, l := range slices.Concat(r.Held, r.Above, r.Below) {
		p.holders[l.HolderName()] = true
	}
	for _, l := range r.Waiting {
		p.explained[keyOf(l)] = true
	}
	return p
}

// processName extracts HOST:PID from HOST:PID/COMMAND.
func processName(party string) string {
	name, _, _ := strings.Cut(party, "/")
	return name
}

// printBlockers prints what blocks a waiting request. It must be called for each request in queue
// order. To avoid repeating itself, it names only the first of the requests that are ahead in the
// queue.
func (p *chainPrinter) printBlockers(l control.Lock) {
	var blockers, ahead []string
	for _, by := range l.BlockedBy() {
		if name := processName(by); p.ahead[name] && !p.holders[name] {
			ahead = append(ahead, by)
		} else {
			blockers = append(blockers, by)
		}
	}

	if len(blockers) > fewBlockers && slices.Equal(blockers, p.lastBlockers) {
		p.printLine(1, "blocked by the same %d processes", len(blockers))
	} else {
		p.printChains(l, blockers, 1)
	}
	switch {
	case len(ahead) == 1:
		p.printLine(1, "blocked by %s", output.Printable(ahead[0]))
	case len(ahead) > 1:
		p.printLine(1, "blocked by %s and the other requests ahead of it", output.Printable(ahead[0]))
	}

	p.ahead[l.HolderName()], p.lastBlockers = true, blockers
}

// printRequestAbove prints a request for a directory above the resource, unless a chain has shown it.
func (p *chainPrinter) printRequestAbove(l control.Lock) {
	if p.explained[keyOf(l)] {
		return
	}
	p.explained[keyOf(l)] = true
	p.printLine(0, "%s waits for %s on %s above it%s", describeHolder(l), l.ModeText(), output.Printable(l.Path), heldSince(p.now, l))
	p.printBlockers(l)
}

// printHolderWaits prints what the holders and their commands wait for, unless a chain has shown
// it. It must be called after the resource's own requests have been printed.
func (p *chainPrinter) printHolderWaits() {
	printed := 0
	for i := 0; i < len(p.inTheWay.locks); i++ { // printChains can append to the list
		held := p.inTheWay.locks[i]
		for _, l := range p.waits.waitsDelaying(held) {
			key := keyOf(l)
			if p.explained[key] {
				continue
			}
			if printed == maxHolderWaits {
				p.printLine(0, "more requests of the holders are waiting; lockfs ls lists them all")
				return
			}
			printed++
			p.followed[key] = true
			p.explained[key] = true

			who := describeHolder(l)
			if l.HolderName() != held.HolderName() {
				who += ", which runs under " + held.HolderName() + ","
			}
			p.printLine(0, "%s waits for %s on %s%s", who, l.ModeText(), output.Printable(l.Path), heldSince(p.now, l))
			p.printLockDelay(l)
			p.printHoldersAndQueue(l, 1)
		}
	}
}

func (p *chainPrinter) printLockDelay(request control.Lock) {
	if at := request.Fields.Get("lock-delay"); at != "" {
		p.printLine(0, "  %s is in a lock delay after the failure of a host", output.Printable(at))
	}
}

// printHoldersAndQueue prints what blocks a request for another resource than the report's. If
// several requests are ahead of it, it only counts them, because a queue can have any length.
func (p *chainPrinter) printHoldersAndQueue(request control.Lock, level int) {
	blockers := request.BlockedBy()
	ahead := p.waits.conflictsAhead(request)
	if len(ahead) <= 1 {
		p.printChains(request, blockers, level)
		return
	}

	var holders []string
	for _, by := range blockers {
		if len(p.conflicts.heldBy(processName(by), request)) > 0 {
			holders = append(holders, by)
		}
	}
	if len(holders) > 0 {
		p.printChains(request, holders, level)
	} else {
		// A reader can wait only because writers do. The first one's chain leads to the holders.
		first := slices.MinFunc(ahead, func(a, b control.Lock) int { return a.QueuePosition - b.QueuePosition })
		p.printChains(request, []string{first.HolderName()}, level)
	}
	p.printLine(level, "blocked by %d requests ahead of it in the queue", len(ahead))
}

// printChains prints the processes that block a request, at the given indentation level. If a
// blocker is itself held up, it recursively prints what blocks that process.
func (p *chainPrinter) printChains(request control.Lock, blockers []string, level int) {
	for _, by := range blockers {
		name := processName(by)
		held := p.conflicts.heldBy(name, request)
		p.inTheWay.add(held[:min(len(held), 1)])
		waits := p.relevantWaits(name, request, held)
		line := "blocked by " + output.Printable(by) + p.describeLocksElsewhere(request, held)
		if !p.holders[name] { // the report describes its own holders
			line += p.describeHold(held)
		}
		hasNewWait := slices.ContainsFunc(waits, func(l control.Lock) bool { return !p.followed[keyOf(l)] })
		if len(waits) > 0 && !hasNewWait {
			line += ", which waits as shown above"
		}
		p.printLine(level, "%s", line)
		if level < maxChain {
			p.printWaits(waits, level+1)
		}
	}
}

func (p *chainPrinter) printWaits(waits []control.Lock, level int) {
	for _, l := range waits {
		key := keyOf(l)
		if p.followed[key] {
			continue
		}
		p.followed[key] = true
		p.printLine(level, "%s waits for %s on %s%s", l.HolderName(), l.ModeText(), output.Printable(l.Path), heldSince(p.now, l))
		if !p.explained[key] {
			p.explained[key] = true
			p.printHoldersAndQueue(l, level+1)
		}
	}
}

// relevantWaits returns the waits of a process that explain why it blocks a request: those that
// delay the release of its conflicting locks or, if it holds none, its conflicting requests. If
// neither can be found, it returns all of them.
func (p *chainPrinter) relevantWaits(process string, request control.Lock, held []control.Lock) (waits []control.Lock) {
	hasConflict := len(held) > 0
	for _, l := range p.waits.byProcess[process] {
		if len(held) == 0 && !areCompatible(request, l) {
			hasConflict = true
			if l.Path != request.Path || l.QueuePosition < request.QueuePosition {
				waits = append(waits, l)
			}
		} else if len(held) > 0 && mayDelayRelease(l, held) {
			waits = append(waits, l)
		}
	}
	if !hasConflict {
		return p.waits.byProcess[process]
	}
	return waits
}

// describeLocksElsewhere names the oldest of a blocker's locks, unless that is on the requested
// resource itself. Of the keys that block a directory, the oldest is the likeliest to be stuck.
func (p *chainPrinter) describeLocksElsewhere(request control.Lock, held []control.Lock) string {
	if len(held) == 0 {
		return ""
	}
	oldest := slices.MinFunc(held, func(a, b control.Lock) int { return a.Since.Compare(b.Since) })
	if resourcePath(oldest) == resourcePath(request) {
		return ""
	}
	text := fmt.Sprintf("holding %s on %s%s", oldest.ModeText(), output.Printable(oldest.Path), heldSince(p.now, oldest))
	if len(held) > 1 {
		text += fmt.Sprintf(", and %d more", len(held)-1)
	}
	return " (" + text + ")"
}

// describeHold describes a blocker's hold, if it has one. The process that placed it has exited.
func (p *chainPrinter) describeHold(held []control.Lock) string {
	for _, l := range held {
		if text := l.DescribeHold(p.now); text != "" {
			return "; " + output.Printable(l.Path) + " " + text
		}
	}
	return ""
}

func (p *chainPrinter) printLine(level int, format string, args ...any) {
	fmt.Fprintf(p.out, strings.Repeat("    ", level)+format+"\n", args...)
}
