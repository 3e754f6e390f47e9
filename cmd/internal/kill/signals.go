package kill

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// stopTimeout limits how long Kill waits for the members to stop. One that has SIGSTOP pending
	// executes no instruction of its program meanwhile.
	stopTimeout = 50 * time.Millisecond
	// The kernel does not report that a process hangs in its exit, so Await looks at these
	// intervals.
	firstPause, lastPause = 500 * time.Microsecond, 20 * time.Millisecond
)

// Kill sends SIGKILL to all members of some trees, also to those that are being started. Its first
// pass stops them all, in some 30 µs for each. The rest takes 50 ms at most, plus some 100 µs for
// each. It reports for each tree whether a member was alive.
func Kill(trees ...*Tree) (wasAlive []bool) {
	Stop(trees...)
	wasAlive = make([]bool, len(trees))
	var refused []int
	for i, t := range trees {
		// Children come first: the kernel continues a stopped process group when its last parent
		// ends.
		t.walk(nil, func(p *Process) {
			wasAlive[i] = wasAlive[i] || !p.IsDead()
			if errors.Is(p.signal(unix.SIGKILL), unix.EPERM) && !p.IsDead() {
				refused = append(refused, p.PID)
			}
		})
	}
	killInCgroup(refused)
	return wasAlive
}

// Await repeats Kill until the members of each tree are dead, all others refuse the signal, or ctx
// ends. Then it calls done with the index of the tree and its survivors, and uses the tree no more.
func Await(ctx context.Context, trees []*Tree, done func(index int, left []Survivor)) {
	isDone := make([]bool, len(trees))
	for pause := firstPause; ; pause = min(2*pause, lastPause) {
		select {
		case <-time.After(pause):
		case <-ctx.Done():
		}
		var alive []*Tree
		for i, t := range trees {
			if isDone[i] {
				continue
			}
			left, isExiting := t.findSurvivors()
			mayEnd := isExiting || slices.ContainsFunc(left, func(s Survivor) bool { return !s.IsRefused })
			// A process that refuses signals may be dying in a cgroup.
			isDone[i] = ctx.Err() != nil || !mayEnd && (len(left) == 0 || pause == lastPause)
			if isDone[i] {
				done(i, left)
			} else {
				alive = append(alive, t)
			}
		}
		if len(alive) == 0 {
			return
		}
		Kill(alive...)
	}
}

// A stopping is a tree that may have members that run.
type stopProgress struct {
	tree        *Tree
	members     map[int]bool // of the last pass
	isQuiescent bool         // in that pass no member may have been starting another
}

// Stop is the first step of Kill. It sends SIGSTOP to the members until a pass finds no new one and
// none that may be starting one.
func Stop(trees ...*Tree) {
	var all []*stopProgress
	for _, t := range trees {
		t.walk(func(p *Process) { _ = p.signal(unix.SIGSTOP) }, nil) // Survivors tells of refusals
		all = append(all, &stopProgress{tree: t})
	}
	for began := time.Now(); ; {
		all = slices.DeleteFunc(all, (*stopProgress).stopAgain)
		if len(all) == 0 || time.Since(began) > stopTimeout {
			return
		}
		if slices.ContainsFunc(all, func(s *stopProgress) bool { return !s.isQuiescent }) {
			time.Sleep(firstPause)
		}
	}
}

// stopAgain makes a pass, and reports whether it was the last one that is needed.
func (s *stopProgress) stopAgain() (isStopped bool) {
	before, wasStill := s.members, s.isQuiescent
	s.isQuiescent = true
	s.members = s.tree.walk(func(p *Process) {
		if p.signal(unix.SIGSTOP) == nil && !wasStill && p.isRunning() && !p.status().isDying() {
			s.isQuiescent = false
		}
	}, nil)
	isStopped = wasStill && maps.Equal(before, s.members)
	s.isQuiescent = s.isQuiescent && !wasStill // a new member may run
	return isStopped
}
