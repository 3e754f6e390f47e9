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
)

// chainPrinter prints the chains of processes that block the requests for one resource, as shown by
// `lockfs why`. It expands each process and each request only once, so the output is linear in the
// number of requests.
type chainPrinter struct {
	out *bufio.Writer
	now time.Time

	// waitsOf maps a process (HOST:PID) to the waiting requests that may keep it from releasing its
	// locks. These are its own requests, and those of processes that have inherited its locks.
	waitsOf map[string][]control.Lock
	// holders is the set of processes that hold a lock on the resource, or on a path above or below
	// it.
	holders   map[string]bool
	ahead     map[string]bool     // processes whose request for the resource was printed
	followed  map[string]bool     // processes whose own waiting requests were printed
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

func newChainPrinter(out *bufio.Writer, now time.Time, r lockReport) *chainPrinter {
	p := &chainPrinter{
		out: out, now: now, waitsOf: map[string][]control.Lock{},
		holders: map[string]bool{}, ahead: map[string]bool{}, followed: map[string]bool{}, explained: map[requestKey]bool{},
	}

	for _, l := range r.allWaiting {
		names := []string{l.HolderName()}
		for from := range strings.SplitSeq(l.Fields.Get("inherits"), ",") {
			if name := processName(from); name != "" && !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
		for _, name := range names {
			p.waitsOf[name] = append(p.waitsOf[name], l)
		}
	}

	for _, l := range slices.Concat(r.Held, r.Above, r.Below) {
		p.holders[l.HolderName()] = true
	}
	for _, l := range r.Waiting {
		p.explained[requestKey{l.Path, l.QueuePosition}] = true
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
		p.printChains(blockers, 1)
	}
	switch {
	case len(ahead) == 1:
		p.printLine(1, "blocked by %s", output.Printable(ahead[0]))
	case len(ahead) > 1:
		p.printLine(1, "blocked by %s and the other requests ahead of it", output.Printable(ahead[0]))
	}

	p.ahead[l.HolderName()], p.lastBlockers = true, blockers
}

// printChains prints the blocking processes at the given indentation level. If a blocker is itself
// waiting, it recursively prints what blocks that process.
func (p *chainPrinter) printChains(blockers []string, level int) {
	for _, by := range blockers {
		name := processName(by)
		if p.followed[name] {
			p.printLine(level, "blocked by %s, which waits as shown above", output.Printable(by))
			continue
		}
		p.printLine(level, "blocked by %s", output.Printable(by))
		if level >= maxChain {
			continue
		}
		for _, next := range p.waitsOf[name] {
			p.followed[name] = true
			p.printLine(level+1, "%s waits for %s on %s%s", next.HolderName(), next.ModeText(), output.Printable(next.Path), heldSince(p.now, next))
			if key := (requestKey{next.Path, next.QueuePosition}); !p.explained[key] {
				p.explained[key] = true
				p.printChains(next.BlockedBy(), level+2)
			}
		}
	}
}

func (p *chainPrinter) printLine(level int, format string, args ...any) {
	fmt.Fprintf(p.out, strings.Repeat("    ", level)+format+"\n", args...)
}
