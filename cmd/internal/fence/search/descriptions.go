package search

import (
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/fencetable"
	"github.com/lockfs/lockfs/lockd/process"
)

// A description is the descriptors that share one open file description.
type description struct {
	references []process.Reference
	access     fencetable.Flags // Readable, Writable or both
}

// pids returns the processes that have the description.
func (d *description) pids() (pids []uint32) {
	for _, r := range d.references {
		pids = append(pids, r.PID)
	}
	slices.Sort(pids)
	return slices.Compact(pids)
}

// group sorts the descriptors of one file into descriptions. It drops those that have been closed.
func (p *processes) group(file process.File, references []process.Reference) []*description {
	compare := func(r, other process.Reference) (int, bool) { return p.compareCarefully(file, r, other) }
	if len(references) > manyReferences {
		compare = p.compareQuickly
	}
	var sorted, others []*description
	for _, r := range references {
		access := accessOf(r)
		isOpen := access != 0 && p.lineageOf(r.PID) != nil && r.Refers(file)
		for isOpen {
			i, isShared, isComparable := locate(sorted, r, compare)
			if isComparable && isShared {
				sorted[i].references = append(sorted[i].references, r)
				break
			}
			if isComparable {
				sorted = slices.Insert(sorted, i, &description{references: []process.Reference{r}, access: access})
				break
			}
			// Either r or the description at i is gone, or kcmp(2) is not available.
			isOpen = r.Refers(file) && !p.stuck[r.PID]
			if isOpen {
				others = append(others, sorted[i])
				sorted = slices.Delete(sorted, i, i+1)
			}
		}
	}
	return append(sorted, others...)
}

// locate returns r's place among the sorted descriptions. If isComparable is false, the result is
// instead the index of a description that r could not be compared with.
func locate(sorted []*description, r process.Reference, compare comparison) (index int, isShared, isComparable bool) {
	low, high := 0, len(sorted)
	for low < high {
		middle := (low + high) / 2
		switch order, ok := sorted[middle].compareWith(r, compare); {
		case !ok || order == 0:
			return middle, ok, ok
		case order < 0:
			high = middle
		default:
			low = middle + 1
		}
	}
	return low, false, true
}

// A comparison is like process.Reference.Compare.
type comparison func(r, other process.Reference) (order int, ok bool)

// compareWith orders r relative to d, by the first of d's descriptors that is still open.
func (d *description) compareWith(r process.Reference, compare comparison) (order int, ok bool) {
	for _, other := range d.references {
		if order, ok := compare(r, other); ok {
			return order, true
		}
	}
	return 0, false
}

// compareCarefully allows for processes that close their descriptors or get stuck during the search.
func (p *processes) compareCarefully(file process.File, r, other process.Reference) (order int, ok bool) {
	type result struct {
		order int
		ok    bool
	}
	got := callUnlessStuck(p, r.PID, other.PID, func() result {
		order, ok := r.Compare(other)
		// The number of a descriptor that was closed may refer to another file by now.
		return result{order, ok && other.Refers(file) && r.Refers(file)}
	})
	return got.order, got.ok
}

// manyReferences is the number of descriptors of one file beyond which compareCarefully, which takes
// about twenty times as long as compareQuickly, would put the deadline at risk.
const manyReferences = 512

// compareQuickly checks each process only once.
func (p *processes) compareQuickly(r, other process.Reference) (order int, ok bool) {
	if p.lineageOf(r.PID) == nil || p.lineageOf(other.PID) == nil {
		return 0, false
	}
	return r.Compare(other)
}

func accessOf(r process.Reference) (access fencetable.Flags) {
	isReadable, isWritable := r.Access()
	if isReadable {
		access |= fencetable.Readable
	}
	if isWritable {
		access |= fencetable.Writable
	}
	return access
}

// deadMounts caches which devices belong to a mount that has ended.
type deadMounts map[uint64]bool

// has reports whether r is on a mount that has ended. A mount that responds is not the holder's, but
// a later one that has reused its device number.
func (m deadMounts) has(dev uint64, r process.Reference) bool {
	if !m[dev] {
		done := make(chan bool, 1)
		go func() { done <- r.IsDisconnected() }()
		select {
		case m[dev] = <-done:
		case <-time.After(maxCallTime): // another process is keeping the FUSE device open
			m[dev] = true
		}
	}
	return m[dev]
}
