// This file breaks deadlocks among the tasks of one process. The state's search cannot find them,
// because its reports describe whole processes.

package lockd

import (
	"time"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/queue"
)

const (
	taskCycleInterval = time.Second // between two searches from the same wait
	maxTaskCycleLooks = 256         // blockers that one search examines
)

// overdueTaskWaits holds the requests that have waited for Config.DeadlockWait, by task. It has only
// those for which takesPartInTaskCycles is true.
type overdueTaskWaits struct {
	byTask map[taskID]map[*Lock]bool
}

// takesPartInTaskCycles reports whether a new request's alias names a task, or a conversion's lock has
// one, and the request has not opted out of deadlock detection.
func takesPartInTaskCycles(l *Lock, w *waiter, hasAliasTask bool) bool {
	if w.flags&queue.NoDlckWt != 0 {
		return false
	}
	isConversionOfTask := w.isConversion && l.entry.Task != 0 && !w.ignoresDeadlockWait
	return hasAliasTask || isConversionOfTask
}

func taskOf(l *Lock) taskID { return taskID{l.tgid, l.entry.Task} }

func (o *overdueTaskWaits) add(task taskID, l *Lock) {
	if o.byTask == nil {
		o.byTask = make(map[taskID]map[*Lock]bool)
	}
	if o.byTask[task] == nil {
		o.byTask[task] = make(map[*Lock]bool)
	}
	o.byTask[task][l] = true
}

func (o *overdueTaskWaits) remove(task taskID, l *Lock) {
	delete(o.byTask[task], l)
	if len(o.byTask[task]) == 0 {
		delete(o.byTask, task)
	}
}

// findCycle returns a lock of l's own task for which l waits, directly or through other requests of
// its process. That is l itself if one of those is queued behind it. The search follows only older
// waits, so that only the youngest of a cycle finds it.
func (o *overdueTaskWaits) findCycle(t *table.Table, l *Lock) *Lock {
	s := taskCycleSearch{overdue: o, start: l, seenTasks: make(map[taskID]bool), seenWaits: make(map[*Lock]bool)}
	looks := 0
	for wait := l; wait != nil; wait = s.nextWait() {
		if wait.wait.isKeyPaused {
			continue // it passes its blockers when the pause ends
		}
		for b := range t.Blockers(&wait.entry, maxTaskCycleLooks) {
			looks++
			if looks > maxTaskCycleLooks {
				return nil
			}
			if b.Lock == nil || !t.IsBlockedBy(&wait.entry, b.Lock) {
				continue
			}

			blocker := b.Lock.User.(*Lock)
			switch {
			case blocker == l:
				return l
			case blocker.tgid != l.tgid:
			case b.Waiting || !b.Lock.IsHeld():
				s.addRequestAhead(blocker)
			case wait.wait.isConversion && taskOf(blocker) == taskOf(wait):
				// A program need not ask for detection to convert, so presume nothing about the workers
				// of one task. watchSelfDeadlock checks whether any of them can still run.
			case taskOf(blocker) == taskOf(l):
				return blocker
			default:
				s.addWaitsOf(taskOf(blocker))
			}
		}
	}
	return nil
}

// A taskCycleSearch holds the waits that findCycle has yet to examine.
type taskCycleSearch struct {
	overdue   *overdueTaskWaits
	start     *Lock
	seenTasks map[taskID]bool
	seenWaits map[*Lock]bool

	holdersWaits  []*Lock
	requestsAhead []*Lock // examined last, because a long queue can use up maxTaskCycleLooks
}

func (s *taskCycleSearch) addWaitsOf(task taskID) {
	if s.seenTasks[task] {
		return
	}
	s.seenTasks[task] = true
	for l := range s.overdue.byTask[task] {
		s.holdersWaits = append(s.holdersWaits, l)
	}
}

func (s *taskCycleSearch) addRequestAhead(l *Lock) {
	if s.overdue.byTask[taskOf(l)][l] {
		s.requestsAhead = append(s.requestsAhead, l)
	}
}

// nextWait returns each wait that is older than the search's own once, and then nil.
func (s *taskCycleSearch) nextWait() *Lock {
	for _, list := range []*[]*Lock{&s.holdersWaits, &s.requestsAhead} {
		for len(*list) > 0 {
			l := (*list)[0]
			*list = (*list)[1:]
			if !s.seenWaits[l] && l.wait.order < s.start.wait.order {
				s.seenWaits[l] = true
				return l
			}
		}
	}
	return nil
}

// taskWatch schedules the searches from one waiting request.
type taskWatch struct {
	task  taskID
	timer *time.Timer
}

// watchTaskWait fails l's request if it is in a cycle of tasks after Config.DeadlockWait. As with a
// process, such a cycle is only presumed to be a deadlock, because a task can have several workers.
func (d *deadlockDetector) watchTaskWait(l *Lock) {
	d.mu.AssertHeld()
	w := l.wait
	if w == nil || l.tgid == 0 || d.cfg.DeadlockWait < 0 {
		return
	}
	w.deadlock.taskWatch = &taskWatch{task: taskOf(l)}
	w.deadlock.taskWatch.timer = time.AfterFunc(d.cfg.DeadlockWait, func() { d.checkTaskWait(l, w) })
}

func (d *deadlockDetector) checkTaskWait(l *Lock, w *waiter) {
	d.mu.Lock()
	defer d.host.unlock()
	if d.phase == phaseClosed || !w.isPendingOn(l) {
		return
	}
	d.taskWaits.add(w.deadlock.taskWatch.task, l)
	w.deadlock.taskWatch.timer.Reset(taskCycleInterval)

	if own, _ := d.findSelfDeadlock(l); own != nil && w.isConversion && isBreakableConversionCycle(l, own) {
		return // watchSelfDeadlock has the state break this one, so that it is listed
	}

	// Workers of one task that merely take turns are not stuck.
	own := d.taskWaits.findCycle(d.table, l)
	if own != nil && time.Duration(d.cfg.Now()-own.entry.Since) >= d.cfg.DeadlockWait {
		d.failYoungerWait(l, own)
	}
}

// stopTaskWatch must be called when l's request stops waiting.
func (d *deadlockDetector) stopTaskWatch(l *Lock, w *waiter) {
	if w.deadlock.taskWatch != nil {
		w.deadlock.taskWatch.timer.Stop()
		d.taskWaits.remove(w.deadlock.taskWatch.task, l)
	}
}
