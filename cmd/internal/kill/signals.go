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
	// stopTimeout limits how long Kill waits for processes to stop. Giving up is safe, because a
	// process with SIGSTOP pending executes no more of its own code.
	stopTimeout = 50 * time.Millisecond
	// firstPause and lastPause bound the exponential backoff with which the Await function polls.
	// Waiting for an exit notification would not work, because the kernel sends none for a process
	// that hangs while exiting.
	firstPause, lastPause = 500 * time.Microsecond, 20 * time.Millisecond
)

// Kill sends SIGKILL to every process in the trees, including those that are just being forked. It
// first sends all of them SIGSTOP, which takes about 30 µs per process. The remaining steps take at
// most 50 ms, plus about 100 µs per process. Kill reports for each tree whether any of its
// processes was alive.
func Kill(trees ...*Tree) (wasAlive []bool) {
	Stop(trees...)
	wasAlive = make([]bool, len(trees))
	var refused []int
	for i, t := range trees {
		// Kill children first, because the kernel sends SIGCONT to a stopped process group that
		// becomes orphaned.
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

// Await repeatedly kills the processes in each tree until all of them are dead, the remaining ones
// cannot be signaled, or ctx is done. As soon as it has finished with a tree, it passes the tree's
// index and surviving processes to the callback, and does not use that tree again.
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
			// Keep polling briefly for a process that we cannot signal: killInCgroup may have
			// killed it.
			isSettled := !mayEnd && (len(left) == 0 || pause == lastPause)
			isDone[i] = ctx.Err() != nil || isSettled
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

// A stopProgress tracks Stop's progress on a process tree in which some processes may still be
// running.
type stopProgress struct {
	tree        *Tree
	members     map[int]bool // PIDs found by the last pass
	isQuiescent bool         // no member could have been forking during that pass
}

// Stop sends SIGSTOP to every process in the trees. It is the first step of Kill. A process may
// fork before the signal takes effect, so Stop repeats until all have stopped and no new ones
// appear. It gives up after stopTimeout.
func Stop(trees ...*Tree) {
	var all []*stopProgress
	for _, t := range trees {
		t.walk(func(p *Process) { _ = p.signal(unix.SIGSTOP) }, nil) // Survivors reports failures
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

// stopAgain sends SIGSTOP to the tree's processes once more, and reports whether the tree is now
// completely stopped.
func (s *stopProgress) stopAgain() (isStopped bool) {
	before := s.members
	wasStill := s.isQuiescent
	s.isQuiescent = true
	s.members = s.tree.walk(func(p *Process) {
		if err := p.signal(unix.SIGSTOP); err != nil || wasStill {
			return
		}
		if p.isRunning() && !p.status().isDying() {
			s.isQuiescent = false
		}
	}, nil)
	isStopped = wasStill && maps.Equal(before, s.members)
	s.isQuiescent = s.isQuiescent && !wasStill // a new member may be running
	return isStopped
}
