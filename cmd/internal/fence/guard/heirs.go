// This file finds the processes of holders whose daemon has ended. A running daemon tells the guard
// of the children of each process that closes the descriptor of a lock. Without a daemon the guard
// looks for these children itself, again and again. It begins seconds before they must die, so the
// search ends in time on a machine of any size.

package guard

import (
	"maps"
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/boottime"
	"github.com/lockfs/lockfs/lockd/process"
)

// trackInterval is the least time between two passes, unless a kill waits for one.
const trackInterval = 50 * time.Millisecond

// A search looks for the heirs of one holder: processes that have its descriptor and are no
// descendants of its known processes. /proc shows which file a descriptor is of, but not whether it
// has the lock. So a process with the file open is an heir unless it proves to be a bystander.
type heirSearch struct {
	holder  *holder
	file    process.File
	opened  time.Duration
	targets []*target
	members map[int]bool // of the targets, at the last pass

	startedAt  time.Duration       // of the first pass
	held       []process.Reference // descriptors that the members had of the file then
	bystanders []process.Reference // descriptors of the file that do not have the lock
}

// A tracker has the searches for all holders without a daemon.
type heirTracker struct {
	searches map[*holder]*heirSearch
	examined map[uint32]bool // a process inherits at its start, so one look is enough
}

// hasDaemon reports whether the daemon of a lease is connected.
func (g *guard) hasDaemon(l *Lease) bool {
	for p := range g.peers {
		if p.session == l.Session {
			return true
		}
	}
	return false
}

// hasHoldersWithoutDaemon reports whether the daemon of a holder that is not ending has ended.
func (g *guard) hasHoldersWithoutDaemon() bool {
	for key := range g.groups {
		if !g.hasDaemon(key.lease) {
			return true
		}
	}
	return false
}

// track makes passes until each holder has a daemon or is dead.
func (g *guard) track() {
	var t heirTracker
	for {
		g.mu.Lock()
		t.syncSearches(g)
		done, spared := g.nextPass, g.listPeers()
		g.nextPass, g.isTracking = make(chan struct{}), len(t.searches) > 0
		g.mu.Unlock()
		if len(t.searches) == 0 {
			close(done)
			return
		}
		began := boottime.Now()
		t.findMembers(spared)
		pause := max(trackInterval, 3*(boottime.Now()-began))
		heirs := t.findHeirs()
		g.update(func() {
			for h, pids := range heirs {
				g.addHeirs(h, pids)
			}
		})
		close(done)
		select {
		case <-time.After(pause):
		case <-g.passWanted:
		}
	}
}

func (g *guard) addHeirs(h *holder, pids []int) {
	if g.holders[h.ID] != h {
		return
	}
	if err := g.addProcesses(h, pids); err != nil {
		g.log.Error("the guard cannot kill all processes of a holder", "path", h.Path, "err", err)
	}
}

// awaitPass waits for a pass that begins after the call, if a holder has no daemon. A look at a
// process in execve(2) may hang, so it waits for attemptTime at most.
func (g *guard) awaitPass(h *holder) {
	g.mu.Lock()
	done, isNeeded := g.nextPass, g.isTracking && h.File != (process.File{}) && !g.hasDaemon(h.lease)
	g.mu.Unlock()
	if !isNeeded {
		return
	}
	select {
	case g.passWanted <- struct{}{}:
	default:
	}
	select {
	case <-done:
	case <-time.After(attemptTimeout):
	}
}

// syncSearches makes the searches those of the holders without a daemon. The caller holds the mutex.
func (t *heirTracker) syncSearches(g *guard) {
	before := t.searches
	t.searches = map[*holder]*heirSearch{}
	for _, h := range g.holders {
		if g.hasDaemon(h.lease) {
			continue
		}
		s := before[h]
		if s == nil {
			s, t.examined = &heirSearch{holder: h, file: h.File, opened: h.Opened}, nil
		}
		s.targets = slices.DeleteFunc(slices.Collect(maps.Keys(h.targets)), func(t *target) bool { return t.process == nil })
		t.searches[h] = s
	}
}

// findMembers lets the targets remember their descendants, whose parents may end at any time.
func (t *heirTracker) findMembers(spared []int) {
	now, members, references := boottime.Now(), map[*target][]int{}, map[int]map[process.File][]process.Reference{}
	for _, s := range t.searches {
		s.members = map[int]bool{}
		for _, target := range s.targets {
			if _, isKnown := members[target]; !isKnown {
				members[target] = target.listMembers(spared)
			}
			for _, pid := range members[target] {
				s.members[pid] = true
			}
		}
		if s.startedAt != 0 || s.file == (process.File{}) {
			continue
		}
		s.startedAt = now
		for pid := range s.members {
			if references[pid] == nil {
				references[pid] = process.ReadReferences(uint32(pid))
			}
			s.held = append(s.held, references[pid][s.file]...)
		}
	}
}

// findHeirs examines the processes that have started since the last pass, for all searches at once.
func (t *heirTracker) findHeirs() map[*holder][]int {
	byFile := map[process.File][]*heirSearch{}
	for _, s := range t.searches {
		if s.file != (process.File{}) {
			byFile[s.file] = append(byFile[s.file], s)
		}
	}
	if len(byFile) == 0 {
		return nil
	}
	before, found := t.examined, map[*heirSearch][]process.Reference{}
	t.examined = map[uint32]bool{}
	for _, pid := range process.List() {
		t.examined[pid] = true
		if before[pid] || pid == 1 {
			continue
		}
		for file, references := range process.ReadReferences(pid) {
			for _, s := range byFile[file] {
				if !s.members[int(pid)] {
					found[s] = append(found[s], references...)
				}
			}
		}
	}
	heirs := map[*holder][]int{}
	for s, references := range found {
		if pids := s.pickHeirs(references); len(pids) > 0 {
			heirs[s.holder] = pids
		}
	}
	return heirs
}

// pickHeirs takes descriptors of the file in processes that are no members of the holder. It
// decides for each whether it belongs to a bystander or to an heir, and returns the processes of
// the heirs.
func (s *heirSearch) pickHeirs(references []process.Reference) (pids []int) {
	var suspects []process.Reference
	for _, r := range references {
		if s.isBystander(r) {
			s.bystanders = append(s.bystanders, r)
		} else {
			suspects = append(suspects, r)
		}
	}
	for _, r := range suspects {
		// A mount that answers is served by the next daemon, or is another one with the same
		// number.
		if r.IsAmong(s.bystanders) || !r.IsDisconnected() {
			s.bystanders = append(s.bystanders, r)
		} else {
			pids = append(pids, int(r.PID))
		}
	}
	return pids
}

// isBystander reports whether the age of a process shows that its descriptor does not have the
// lock. A process that was there at the first pass can be compared with the members, unless these
// had ended.
func (s *heirSearch) isBystander(r process.Reference) bool {
	if !process.MayHaveStartedSince(r.PID, s.opened) {
		return true
	}
	return len(s.held) > 0 && !process.MayHaveStartedSince(r.PID, s.startedAt) && !r.IsAmong(s.held)
}
