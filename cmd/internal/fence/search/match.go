// This file decides which open file description belongs to which open file in the fence table. It does
// not read /proc.

package search

import (
	"cmp"
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/fencetable"
	"github.com/lockfs/lockfs/lockd/process"
)

// An openFile is an entry of the fence table.
type openFile struct {
	opened time.Duration
	closed time.Duration // when the daemon last saw a descriptor of it closed, or 0
	flags  fencetable.Flags
	group  uint32 // of its opener, or 0

	// The processes that opened the file and that last called flock(2). Each is 0 if it has exited.
	opener, requester uint32
	// heirs are the processes that an earlier search has found with it, and then those that were
	// children of a process when it closed the file.
	heirs []uint32
}

// A candidate is an open file description.
type candidate struct {
	access fencetable.Flags
	// startedBy has the latest time at which each of its processes may have started.
	startedBy map[uint32]time.Duration
	groups    []uint32 // of its processes
}

// mayBe reports whether c can be f's description. Any other process than the opener must have
// inherited it, and so have started after the open.
func (c candidate) mayBe(f openFile) bool {
	if !c.hasAccessOf(f) {
		return false
	}
	for pid, started := range c.startedBy {
		if started <= f.opened && pid != f.opener && pid != f.requester {
			return false
		}
	}
	return true
}

func (c candidate) has(pid uint32) bool {
	_, has := c.startedBy[pid]
	return has
}

func (c candidate) hasAccessOf(f openFile) bool {
	access := f.flags & (fencetable.Readable | fencetable.Writable)
	return access == 0 || access == c.access
}

func (c candidate) hasGroupOf(f openFile) bool {
	return f.group != 0 && slices.Contains(c.groups, f.group)
}

// predatesCloseOf reports whether one of c's processes may have been running when f was last closed.
// That is true of f's own description, because some process kept it open, unless that process has
// since closed it without the daemon's knowledge.
func (c candidate) predatesCloseOf(f openFile) bool {
	return c.oldestStart()-process.ClockTick <= f.closed
}

func (c candidate) oldestStart() time.Duration {
	oldest := time.Duration(1<<63 - 1)
	for _, started := range c.startedBy {
		oldest = min(oldest, started)
	}
	return oldest
}

const unmatched = -1

// A matching pairs the open files of one inode with its descriptions.
type matching struct {
	files      []openFile
	candidates []candidate

	result    []int // for each file, the index of its candidate
	isTaken   []bool
	byProcess map[uint32][]int // indexes of candidates
}

// match returns for each file the index of its description, or unmatched if nobody has it anymore.
//
// Most files are found through a process that is known to have had them, or through its children.
// Only what is left is matched by start times and process groups.
func match(files []openFile, candidates []candidate) []int {
	m := matching{
		files: files, candidates: candidates, result: slices.Repeat([]int{unmatched}, len(files)),
		isTaken: make([]bool, len(candidates)), byProcess: map[uint32][]int{},
	}
	for i, c := range candidates {
		for pid := range c.startedBy {
			m.byProcess[pid] = append(m.byProcess[pid], i)
		}
	}
	newestFirst := indexesBy(files, func(f openFile) time.Duration { return -f.opened })

	// These files are certain to be in the process, so they choose first.
	for _, i := range newestFirst {
		if files[i].flags.Has(fencetable.Waiting) {
			m.takeFrom(files[i].requester, i, candidate.mayBe)
		}
		if !files[i].flags.Has(fencetable.OpenerClosed) {
			m.takeFrom(files[i].opener, i, candidate.mayBe)
		}
	}
	for _, i := range newestFirst {
		m.takeFrom(files[i].requester, i, candidate.mayBe)
		m.takeFrom(files[i].opener, i, candidate.mayBe)
	}
	for _, i := range newestFirst {
		m.takeFromHeirs(i)
	}
	for _, i := range newestFirst {
		m.exchange(i)
	}

	// A file that was closed later can still take a younger description.
	firstClosedFirst := indexesBy(files, func(f openFile) time.Duration { return f.closed })
	firstClosedFirst = slices.DeleteFunc(firstClosedFirst, func(i int) bool { return files[i].closed == 0 })
	m.matchOrphans(firstClosedFirst, func(c candidate, f openFile) bool { return c.hasGroupOf(f) && c.predatesCloseOf(f) })
	m.matchOrphans(firstClosedFirst, candidate.predatesCloseOf)
	m.matchOrphans(newestFirst, candidate.hasGroupOf)
	m.matchOrphans(newestFirst, func(candidate, openFile) bool { return true })

	// The opener may have passed the descriptor to an older process, over a socket.
	for _, i := range newestFirst {
		m.takeFrom(files[i].opener, i, candidate.hasAccessOf)
	}
	return m.result
}

// takeFrom gives a file the first of a process's free descriptions that fits, unless it has one.
func (m *matching) takeFrom(pid uint32, file int, fits func(candidate, openFile) bool) {
	if m.result[file] != unmatched {
		return
	}
	own := m.byProcess[pid]
	for len(own) > 0 && m.isTaken[own[0]] {
		own = own[1:]
		m.byProcess[pid] = own
	}
	for _, c := range own {
		if !m.isTaken[c] && fits(m.candidates[c], m.files[file]) {
			m.result[file] = c
			m.isTaken[c] = true
			return
		}
	}
}

func (m *matching) takeFromHeirs(file int) {
	for _, heir := range m.files[file].heirs {
		m.takeFrom(heir, file, candidate.mayBe)
	}
}

// exchange handles a file whose heir has a description that another file has taken. That heir may have
// opened the other file, and passed it on. If so, the other file moves to an heir of its own.
func (m *matching) exchange(file int) {
	f := m.files[file]
	if m.result[file] != unmatched || len(f.heirs) == 0 {
		return
	}
	for other, c := range m.result {
		o := m.files[other]
		mayHavePassedOn := c != unmatched && o.flags.Has(fencetable.OpenerClosed) && !o.flags.Has(fencetable.Waiting)
		if !mayHavePassedOn || !slices.Contains(f.heirs, o.opener) || !m.candidates[c].has(o.opener) || !m.candidates[c].mayBe(f) {
			continue
		}
		m.result[other] = unmatched
		m.takeFromHeirs(other)
		if m.result[other] != unmatched {
			m.result[file] = c
			return
		}
		m.result[other] = c
	}
}

// matchOrphans gives each description that is left, oldest first, to the first file that fits. It
// skips the files of waiters, because a waiter that was not found has given up and exited.
func (m *matching) matchOrphans(files []int, fits func(candidate, openFile) bool) {
	left := slices.DeleteFunc(slices.Clone(files), func(i int) bool {
		return m.result[i] != unmatched || m.files[i].flags.Has(fencetable.Waiting)
	})
	for _, c := range indexesBy(m.candidates, candidate.oldestStart) {
		if m.isTaken[c] {
			continue
		}
		at := slices.IndexFunc(left, func(i int) bool {
			return fits(m.candidates[c], m.files[i]) && m.candidates[c].mayBe(m.files[i])
		})
		if at >= 0 {
			m.result[left[at]] = c
			m.isTaken[c] = true
			left = slices.Delete(left, at, at+1)
		}
	}
}

// indexesBy returns the indexes of a list in ascending order of a key.
func indexesBy[T any](list []T, key func(T) time.Duration) []int {
	indexes, keys := make([]int, len(list)), make([]time.Duration, len(list))
	for i, x := range list {
		indexes[i] = i
		keys[i] = key(x)
	}
	slices.SortStableFunc(indexes, func(a, b int) int { return cmp.Compare(keys[a], keys[b]) })
	return indexes
}
