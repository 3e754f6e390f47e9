package search

import (
	"slices"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/kill"
	"github.com/lockfs/lockfs/lockd/fencetable"
)

// A VictimTree is the processes to terminate for some grants: their holders, and what those have
// started since. The caller must close it.
type VictimTree struct {
	kill.Tree
	// IncludesShells means that interactive shells are not spared, as under `lockfs run`.
	IncludesShells bool

	exempt []int                            // whatever their ancestry
	roots  map[HoldingProcess]*kill.Process // nil for a process that had exited
	since  map[*kill.Process]time.Duration  // when each root got its first lock
}

// NewVictimTree returns an empty tree that never includes the given processes.
func NewVictimTree(spared []uint32) *VictimTree {
	t := &VictimTree{Tree: kill.Tree{SparesMonitors: true}, roots: map[HoldingProcess]*kill.Process{}, since: map[*kill.Process]time.Duration{}}
	for _, pid := range spared {
		t.exempt = append(t.exempt, int(pid))
	}
	return t
}

// Add adds the holders of a grant, and reports whether any of them is new. Call SpareDescendants
// before you use the tree.
func (t *VictimTree) Add(grant fencetable.Grant, holders []HoldingProcess) (hasNew bool) {
	t.exempt = append(t.exempt, int(grant.Revoker), int(grant.Successor))
	for _, holder := range holders {
		root, isKnown := t.roots[holder]
		if !isKnown {
			root = holder.Open()
			t.roots[holder] = root
		}
		switch {
		case root == nil:
		case isKnown:
			t.since[root] = min(t.since[root], grant.Since)
		default:
			t.Roots = append(t.Roots, root)
			t.since[root] = grant.Since
			hasNew = true
		}
	}
	return hasNew
}

// SpareDescendants excludes the descendants that are not terminated with the holders. A child that is
// older than the lock, and is not a holder itself, is not working under it.
func (t *VictimTree) SpareDescendants() {
	p := newProcesses()
	isHolder := map[int]bool{}
	for _, holder := range t.Roots {
		isHolder[holder.PID] = true
	}

	spared := slices.Clone(t.exempt)
	for holder, since := range t.since {
		for _, child := range holder.Children() {
			isOlder := p.lineageOf(uint32(child)) != nil && !p.mayHaveStartedAfter(uint32(child), since)
			if isOlder && !isHolder[child] {
				spared = append(spared, child)
			}
		}
	}
	everybody := kill.Tree{Roots: t.Roots}
	defer everybody.Close()
	for _, pid := range everybody.Members() {
		if !t.IncludesShells && !isHolder[pid] && p.isInteractiveShell(uint32(pid)) {
			spared = append(spared, pid)
		}
	}
	slices.Sort(spared)
	t.Spared = slices.Compact(spared)
}

// Close releases the handles of the processes.
func (t *VictimTree) Close() {
	t.Tree.Close()
	for _, root := range t.Roots {
		root.Close()
	}
}
