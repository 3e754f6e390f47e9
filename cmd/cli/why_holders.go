package cli

import (
	"slices"
	"strings"

	"github.com/lockfs/lockfs/cmd/internal/control"
)

// A holderList has one lock for each process that is in somebody's way, in the order in which the
// processes were found. `lockfs why` looks for what keeps each of them from finishing.
type holderList struct {
	locks    []control.Lock
	isListed map[string]bool // by HOST:PID
}

// add skips orphan locks, which have no process, and lost locks, whose process must not continue.
func (h *holderList) add(locks []control.Lock) {
	if h.isListed == nil {
		h.isListed = map[string]bool{}
	}
	for _, l := range locks {
		if name := l.HolderName(); !h.isListed[name] && !l.IsOrphan() && !l.IsLost() {
			h.isListed[name] = true
			h.locks = append(h.locks, l)
		}
	}
}

// A waitIndex finds waiting requests by the processes (HOST:PID) that they may hold up.
type waitIndex struct {
	// byProcess has a process's own requests, and those of processes that have inherited its locks.
	byProcess map[string][]control.Lock
	// byAncestor has the requests of its other descendants.
	byAncestor map[string][]control.Lock
	// byPath has the queue of each file.
	byPath map[string][]control.Lock
}

func newWaitIndex(requests []control.Lock) waitIndex {
	index := waitIndex{
		byProcess:  map[string][]control.Lock{},
		byAncestor: map[string][]control.Lock{},
		byPath:     map[string][]control.Lock{},
	}
	for _, l := range requests {
		index.byPath[l.Path] = append(index.byPath[l.Path], l)
		names := []string{l.HolderName()}
		index.byProcess[l.HolderName()] = append(index.byProcess[l.HolderName()], l)
		addFrom := func(field string, waits map[string][]control.Lock) {
			for party := range strings.SplitSeq(l.Fields.Get(field), ",") {
				if name := processName(party); name != "" && !slices.Contains(names, name) {
					names = append(names, name)
					waits[name] = append(waits[name], l)
				}
			}
		}
		addFrom("inherits", index.byProcess)
		addFrom("ancestors", index.byAncestor)
	}
	return index
}

// waitsDelaying returns the requests that may be why a lock is still held.
func (index waitIndex) waitsDelaying(held control.Lock) (waits []control.Lock) {
	for _, l := range index.byProcess[held.HolderName()] {
		if mayDelayRelease(l, []control.Lock{held}) {
			waits = append(waits, l)
		}
	}
	if isCommandWrapper(held) {
		waits = append(waits, index.byAncestor[held.HolderName()]...)
	}
	return waits
}

// conflictsAhead returns the earlier requests in a request's queue that conflict with it. It
// returns none for a byte range, because areCompatible does not compare ranges.
func (index waitIndex) conflictsAhead(request control.Lock) (ahead []control.Lock) {
	if request.Range != "" {
		return nil
	}
	for _, l := range index.byPath[request.Path] {
		if l.QueuePosition < request.QueuePosition && !areCompatible(request, l) {
			ahead = append(ahead, l)
		}
	}
	return ahead
}

// isCommandWrapper reports whether the holder is `lockfs run` or flock(1). These keep their lock
// until their command exits, whereas a shell or a server need not wait for its children.
func isCommandWrapper(held control.Lock) bool {
	comm := held.Fields.Get("comm")
	return held.Fields.Get("job") != "" || comm == "lockfs" || comm == "flock"
}

// findHolderWaits returns the requests that may keep the given locks from being released, except
// for those that the report already lists.
func (r lockReport) findHolderWaits(locks []control.Lock) (waits []control.Lock) {
	isListed := map[requestKey]bool{}
	for _, l := range slices.Concat(r.Waiting, r.WaitingAbove) {
		isListed[keyOf(l)] = true
	}
	for _, held := range locks {
		for _, l := range r.waits.waitsDelaying(held) {
			if !isListed[keyOf(l)] {
				isListed[keyOf(l)] = true
				waits = append(waits, l)
			}
		}
	}
	return waits
}
