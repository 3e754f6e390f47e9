// This file tracks the processes of holders whose daemon has exited. A running daemon tells the
// guard about the children of every process that closes a lock's descriptor. Without a daemon, the
// guard polls /proc for these heirs itself. It starts seconds before they must be killed, so that
// the search finishes in time even on a large machine.

package guard

import (
	"maps"
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/boottime"
	"github.com/lockfs/lockfs/lockd/process"
)

// trackInterval is the minimum time between two scans of /proc for heirs. The guard scans sooner if
// it needs the result to finish killing a holder.
const trackInterval = 50 * time.Millisecond

// An heirSearch finds the detached heirs of one holder.
//
// /proc shows which file a descriptor refers to, but not whether the descriptor carries the lock.
// Any process that has the file open therefore counts as an heir by default. A process that
// provably opened the file separately is called a bystander, and is left alone.
type heirSearch struct {
	holder  *holder
	file    process.File
	opened  time.Duration
	targets []*target
	members map[int]bool // PIDs in the targets' process trees, as of the last pass

	startedAt  time.Duration       // time of the first pass
	held       []process.Reference // the members' descriptors for the file at the first pass
	bystanders []process.Reference // descriptors for the file that do not carry the lock
}

// An heirTracker scans /proc for the heirs of holders whose daemon has exited. Normally the daemon
// reports heirs to the guard. Without a daemon, the guard must find them itself in order to kill
// them.
type heirTracker struct {
	searches map[*holder]*heirSearch
	examined map[uint32]bool // PIDs already checked; once is enough, as inheritance happens at fork
}

// hasDaemon reports whether the daemon that renews the lease is connected.
func (g *guard) hasDaemon(l *Lease) bool {
	for p := range g.peers {
		if p.session == l.Session {
			return true
		}
	}
	return false
}

// hasHoldersWithoutDaemon reports whether any holder that is not yet being terminated has lost its
// daemon.
func (g *guard) hasHoldersWithoutDaemon() bool {
	for key := range g.groups {
		if !g.hasDaemon(key.lease) {
			return true
		}
	}
	return false
}

// track repeatedly scans /proc for the heirs of holders whose daemon has disconnected from the
// guard. Each scan is called a pass. track returns when no such holders are left, because they are
// gone or a daemon has reconnected.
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

// awaitPass waits for the next scan of /proc (a pass) to finish, so that the guard knows the
// holder's latest heirs. No scan is needed while the holder's daemon is connected to the guard,
// because the daemon reports heirs itself.
//
// A scan can hang on a process that is in execve(2), so the wait is limited to attemptTimeout.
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

// syncSearches updates t.searches to contain exactly one heirSearch for each holder whose daemon
// has exited. The caller must hold g.mu.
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

// findMembers stores in each heirSearch the PIDs that the guard would already kill along with the
// holder. The search for heirs can skip these processes.
//
// As a side effect, the guard remembers the holder's current descendants. It could not find them
// later if their parents exited.
func (t *heirTracker) findMembers(spared []int) {
	now := boottime.Now()
	members := map[*target][]int{}
	references := map[int]map[process.File][]process.Reference{}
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

		// On a search's first pass, record which descriptors the members have for the file.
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

// findHeirs examines the processes that have started since the last scan of /proc, and returns the
// PIDs of each holder's new heirs. A single scan serves all holders.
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

// pickHeirs examines other processes' descriptors for the locked file. It returns the PIDs of the
// processes that may have inherited their descriptor from the holder. The remaining descriptors are
// recorded in s.bystanders.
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
		// The holder's mount has lost its daemon. A mount that responds is therefore served by the
		// next daemon, or is a different mount with the same device number.
		if r.IsAmong(s.bystanders) || !r.IsDisconnected() {
			s.bystanders = append(s.bystanders, r)
		} else {
			pids = append(pids, int(r.PID))
		}
	}
	return pids
}

// isBystander reports whether r, a descriptor for the locked file, was certainly not inherited from
// the holder. Either of the following proves that:
//
//   - The descriptor's process started before the holder opened the file.
//   - The process started before the first scan for heirs, and r's open file description differs
//     from the holder's. This can be checked only if that scan found the holder's descriptors.
func (s *heirSearch) isBystander(r process.Reference) bool {
	if !process.MayHaveStartedSince(r.PID, s.opened) {
		return true
	}
	return len(s.held) > 0 && !process.MayHaveStartedSince(r.PID, s.startedAt) && !r.IsAmong(s.held)
}
