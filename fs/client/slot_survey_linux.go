package client

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/lockfs/lockfs/fs/lockfile"
)

// A slotSurvey is what this host knows about a semaphore's slots.
type slotSurvey struct {
	size   int // the directory's number of slots
	usable int // the slots from 1 to this number may be taken
	// isShrinking is set while a slot is held that has been removed by lowering the number.
	isShrinking bool
	held        []int // lacks those that other hosts have taken in the last 50 ms
}

func surveySlots(dir string, terms slotTerms) (slotSurvey, error) {
	size, err := slotCount(dir)
	if err != nil {
		return slotSurvey{}, err
	}
	held := withoutOtherLocks(dir, size, heldSlots(dir))
	// A removed slot that we have inherited does not count, because we would wait for it forever.
	counted := slices.DeleteFunc(withoutSlots(held, terms.inherited), func(slot int) bool {
		return slot > size && !hasRunningHolder(filepath.Join(dir, strconv.Itoa(slot)))
	})
	usable := usableSlots(size, counted)
	return slotSurvey{
		size:        size,
		usable:      min(usable, cmp.Or(terms.maxSlots, size)),
		isShrinking: usable < size,
		held:        held,
	}, nil
}

// withoutOtherLocks drops the numbers that have never been those of slots, such as an order's. The
// numbers must be in ascending order.
func withoutOtherLocks(dir string, size int, numbers []int) []int {
	if len(numbers) == 0 || numbers[len(numbers)-1] <= size {
		return numbers
	}
	highest, err := strconv.Atoi(readAttribute(dir, "highest-slot"))
	if err != nil { // it is unknown for a semaphore that was set up before version 0.12
		return numbers
	}
	return slices.DeleteFunc(numbers, func(number int) bool { return number > max(highest, size) })
}

// hasRunningHolder tells a call that will finish from a hold, with which an operator has taken the
// slot out of service before removing it.
func hasRunningHolder(path string) bool {
	if text, err := readFile(path + statusSuffix); err == nil {
		return slices.ContainsFunc(parseStatus(string(text)).held, func(l listedLock) bool {
			return l.Mode == EX && !l.isHold
		})
	}

	// The posix view has no aliases.
	tree, err := lockfile.Locate(filepath.Dir(path))
	if err != nil {
		return true
	}
	listing := tree.ControlPath("held", tree.Path, filepath.Base(path))
	entries, _ := os.ReadDir(listing)
	return slices.ContainsFunc(entries, func(entry os.DirEntry) bool {
		text, _ := readFile(filepath.Join(listing, entry.Name()))
		lines := strings.Split(string(text), "\n")
		isHold := slices.Contains(lines, "hold=1") && slices.Contains(lines, "orphan=1")
		return slices.Contains(lines, "mode=EX") && !isHold
	})
}

// usableSlots closes one slot, from the top, for each holder above those that remain. Counting the
// holders instead would miss the newest ones.
func usableSlots(size int, held []int) int {
	usable := size
	for _, slot := range slices.Backward(slices.Sorted(slices.Values(held))) {
		if slot > usable && usable > 0 {
			usable--
		}
	}
	return usable
}

// heldSlots returns the slots in dir that are held on any host, as far as this host knows. It
// returns nil if it cannot find out.
func heldSlots(dir string) []int {
	tree, err := lockfile.Locate(dir)
	if err == nil {
		entries, _ := os.ReadDir(tree.ControlPath("held", tree.Path))
		return slotsAmong(entries, os.DirEntry.Name)
	}
	if !errors.Is(err, lockfile.ErrPartlyMounted) {
		return nil
	}
	text, _ := readFile(filepath.Join(dir, directoryName) + statusSuffix)
	return slotsAmong(parseStatus(string(text)).below, func(l listedLock) string { return filepath.Base(l.path) })
}

// slotsAmong returns the names that are slot numbers, in ascending order.
func slotsAmong[T any](files []T, nameOf func(T) string) (slots []int) {
	for _, file := range files {
		name := nameOf(file)
		slot, err := strconv.Atoi(name)
		if err == nil && slot >= 1 && slot <= MaxSlots && strconv.Itoa(slot) == name {
			slots = append(slots, slot)
		}
	}
	slices.Sort(slots)
	return slices.Compact(slots)
}

// recentSlots remembers which slots a process has had. One that it has just released is the best to
// ask for: its host has the lock cached, and the other processes prefer slots of their own. With a
// fixed order, they would all meet at the same free slot. A nil *recentSlots remembers nothing.
type recentSlots struct {
	mu         sync.Mutex
	grantCount int
	lastGrants map[int]int // by slot, the grantCount at its last grant
	reclaims   int         // in progress
}

func (r *recentSlots) add(slot int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.lastGrants == nil {
		r.lastGrants = map[int]int{}
	}
	r.grantCount++
	r.lastGrants[slot] = r.grantCount
}

// moveToFront puts the most recently granted slots first, and keeps the order of the rest.
func (r *recentSlots) moveToFront(slots []int) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	slices.SortStableFunc(slots, func(a, b int) int { return cmp.Compare(r.lastGrants[b], r.lastGrants[a]) })
}

// startReclaim reports whether the head may leave the queue before it has the first of the free slots.
// It is all but certain to get one if it had that slot before, and many others are free. In case they
// only look free, few requests do so at a time, because each would ask for them all.
func (r *recentSlots) startReclaim(free []int) bool {
	const minFree, maxReclaims = 16, 2
	if r == nil || len(free) < minFree {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.reclaims == maxReclaims || r.lastGrants[free[0]] == 0 {
		return false
	}
	delete(r.lastGrants, free[0]) // the next head will prefer another one
	r.reclaims++
	return true
}

func (r *recentSlots) endReclaim() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.reclaims--
}
