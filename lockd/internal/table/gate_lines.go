package table

import (
	"cmp"
	"container/heap"
	"iter"
	"math"

	"github.com/lockfs/lockfs/lockd/internal/intrusive"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// stoppedRequests stores the requests that the gate has stopped. Those for the same resource and
// mode form a line. Whatever stops the first of a line stops the rest too, so the work per log entry
// does not depend on the length of a line. The zero value is empty.
type stoppedRequests struct {
	lines    map[lineKey]*line
	allLines intrusive.List[line]           // in order of creation
	all      intrusive.List[stoppedRequest] // least recently reviewed first
	count    int
	// needsRecheck is set if the obstacle of some line may have gone.
	needsRecheck bool
}

type lineKey struct {
	ino  uint64
	mode queue.Mode
}

// A line is a heap of stopped requests, earliest first.
type line struct {
	lineKey
	requests []*stoppedRequest
	obstacle obstacle // of the first request; zero if it has to be found again
	links    intrusive.Links[line]
}

type stoppedRequest struct {
	lock     *Lock
	arrival  arrival
	line     *line // nil once the request has left the gate
	position int   // in line.requests
	links    intrusive.Links[stoppedRequest]
}

// An arrival is a request's position among those of its host. The report counts first, because all
// hosts must agree on the order, or they could stop their requests for each other.
type arrival struct {
	firstIndex uint64 // see state.Contender
	rank       uint64 // see waitState
}

var lastArrival = arrival{firstIndex: state.Unreported, rank: math.MaxUint64}

func (a arrival) isBefore(b arrival) bool {
	return cmp.Or(cmp.Compare(a.firstIndex, b.firstIndex), cmp.Compare(a.rank, b.rank)) < 0
}

func lineLinks(ln *line) *intrusive.Links[line]                       { return &ln.links }
func stoppedLinks(x *stoppedRequest) *intrusive.Links[stoppedRequest] { return &x.links }

func (s *stoppedRequests) isEmpty() bool { return s.count == 0 }

// add stores l's request, which the given obstacle has stopped.
func (s *stoppedRequests) add(l *Lock, a arrival, o obstacle) *stoppedRequest {
	key := lineKey{l.Ino, l.Wanted}
	ln := s.lines[key]
	if ln == nil {
		if s.lines == nil {
			s.lines = make(map[lineKey]*line)
		}
		ln = &line{lineKey: key}
		s.lines[key] = ln
		s.allLines.PushBack(ln, &ln.links)
	}

	x := &stoppedRequest{lock: l, arrival: a, line: ln}
	heap.Push(ln, x)
	x.setObstacle(o)
	s.all.PushBack(x, &x.links)
	s.count++
	return x
}

func (s *stoppedRequests) remove(x *stoppedRequest) {
	ln := x.line
	if x.isFirst() {
		s.forgetObstacle(ln)
	}
	heap.Remove(ln, x.position)
	x.line = nil
	s.all.Remove(&x.links, stoppedLinks)
	s.count--
	if ln.Len() == 0 {
		delete(s.lines, ln.lineKey)
		s.allLines.Remove(&ln.links, lineLinks)
	}
}

// setArrival moves a request up in its line once it has been reported.
func (s *stoppedRequests) setArrival(x *stoppedRequest, a arrival) {
	if a == x.arrival {
		return
	}
	x.arrival = a
	heap.Fix(x.line, x.position)
	if x.isFirst() {
		s.forgetObstacle(x.line)
	}
}

func (s *stoppedRequests) forgetObstacle(ln *line) {
	ln.obstacle = obstacle{}
	s.needsRecheck = true
}

// forgetObstaclesAt has the first requests for a resource judged again.
func (s *stoppedRequests) forgetObstaclesAt(ino uint64) {
	for first := range s.firstsBlockedBy(ino, queue.EX) {
		s.forgetObstacle(first.line)
	}
}

// noteNewView records that reports may have been withdrawn.
func (s *stoppedRequests) noteNewView() { s.needsRecheck = !s.isEmpty() }

// takeUnblockedLines returns the lines whose obstacles have gone.
func (s *stoppedRequests) takeUnblockedLines(hasGone func(obstacle) bool) (lines []*line) {
	s.needsRecheck = false
	var remaining obstacle // thousands of lines can be behind one request for their directory
	for ln := s.allLines.First(); ln != nil; ln = ln.links.Next() {
		switch {
		case remaining.exists() && ln.obstacle == remaining:
		case hasGone(ln.obstacle):
			lines = append(lines, ln)
		default:
			remaining = ln.obstacle
		}
	}
	return lines
}

// nextToReview returns each request in turn. There must be at least one.
func (s *stoppedRequests) nextToReview() *stoppedRequest {
	x := s.all.First()
	s.all.Remove(&x.links, stoppedLinks)
	s.all.PushBack(x, &x.links)
	return x
}

// firstFor returns the earliest stopped request for a resource and mode, or nil.
func (s *stoppedRequests) firstFor(ino uint64, mode queue.Mode) *stoppedRequest {
	if ln := s.lines[lineKey{ino, mode}]; ln != nil {
		return ln.first()
	}
	return nil
}

// firstsBlockedBy yields the first request of each of a resource's lines that conflicts with a mode.
func (s *stoppedRequests) firstsBlockedBy(ino uint64, mode queue.Mode) iter.Seq[*stoppedRequest] {
	return func(yield func(*stoppedRequest) bool) {
		for wanted := queue.CR; wanted <= queue.EX && !s.isEmpty(); wanted++ {
			if queue.Compatible(mode, wanted) {
				continue
			}
			if first := s.firstFor(ino, wanted); first != nil && !yield(first) {
				return
			}
		}
	}
}

// conflictingFirsts yields the first request of each line that conflicts with c: at its resource,
// above it or below it.
func (s *stoppedRequests) conflictingFirsts(c claim) iter.Seq[*stoppedRequest] {
	return func(yield func(*stoppedRequest) bool) {
		for r := c.nearest; r != nil; r = r.parent {
			needed := c.mode
			if r.ino != c.ino {
				needed = c.mode.Intent()
			}
			for first := range s.firstsBlockedBy(r.ino, needed) {
				if !yield(first) {
					return
				}
			}
		}
		if c.nearest.ino != c.ino || c.nearest.firstChild == nil {
			return
		}
		for ln := s.allLines.First(); ln != nil; ln = ln.links.Next() {
			conflicts := !queue.Compatible(c.mode, ln.mode.Intent()) && ln.first().lock.resource.isBelow(c.nearest)
			if conflicts && !yield(ln.first()) {
				return
			}
		}
	}
}

func (x *stoppedRequest) isFirst() bool { return x.position == 0 }

// setObstacle records what stops the request, if that stands for its whole line.
func (x *stoppedRequest) setObstacle(o obstacle) {
	if x.isFirst() {
		x.line.obstacle = o
	}
}

func (ln *line) first() *stoppedRequest { return ln.requests[0] }

// The remaining methods implement heap.Interface.

func (ln *line) Len() int { return len(ln.requests) }

func (ln *line) Less(i, j int) bool { return ln.requests[i].arrival.isBefore(ln.requests[j].arrival) }

func (ln *line) Swap(i, j int) {
	ln.requests[i], ln.requests[j] = ln.requests[j], ln.requests[i]
	ln.requests[i].position = i
	ln.requests[j].position = j
}

func (ln *line) Push(element any) {
	x := element.(*stoppedRequest)
	x.position = len(ln.requests)
	ln.requests = append(ln.requests, x)
}

func (ln *line) Pop() any {
	last := len(ln.requests) - 1
	x := ln.requests[last]
	ln.requests[last] = nil
	ln.requests = ln.requests[:last]
	return x
}
