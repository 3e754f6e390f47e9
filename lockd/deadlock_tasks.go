// This file breaks deadlocks among the tasks of one process. The state's search cannot find them,
// because its reports describe whole processes.

package lockd

import (
	"time"

	"github.com/lockfs/lockfs/lockd/internal/table"
)

const (
	taskCycleInterval = time.Second // between two searches from the same wait
	maxTaskCycleLooks = 256         // blockers that one search examines
)

// overdueTaskWaits holds the requests that have waited for Config.DeadlockWait, by task. It has only
// those whose alias names a task and lacks nodlckwt.
type overdueTaskWaits struct {
	byTask map[taskID]map[*Lock]bool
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

// findCycle returns a lock of l's own task for which l waits, directly or through other tasks of its
// process. It follows only older waits, so that only the youngest of a cycle finds it.
func (o *overdueTaskWaits) findCycle(t *table.Table, l *Lock) *Lock {
	waits := []*Lock{l}
	visited := make(map[taskID]bool)
	looks := 0
	for i := 0; i < len(waits); i++ {
		for b := range t.Blockers(&waits[i].entry, maxTaskCycleLooks) {
			looks++
			if looks > maxTaskCycleLooks {
				return nil
			}
			if b.Lock == nil || b.Waiting || !b.Lock.IsHeld() || !t.IsBlockedBy(&waits[i].entry, b.Lock) {
				continue
			}

			holder := b.Lock.User.(*Lock)
			task := taskOf(holder)
			if task == taskOf(l) {
				return holder
			}
			if task.process == l.tgid && !visited[task] {
				visited[task] = true
				waits = o.appendOlder(waits, task, l)
			}
		}
	}
	return nil
}

func (o *overdueTaskWaits) appendOlder(waits []*Lock, task taskID, than *Lock) []*Lock {
	for l := range o.byTask[task] {
		if l.wait.order < than.wait.order {
			waits = append(waits, l)
		}
	}
	return waits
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
	w.taskWatch = &taskWatch{task: taskOf(l)}
	w.taskWatch.timer = time.AfterFunc(d.cfg.DeadlockWait, func() { d.checkTaskWait(l, w) })
}

func (d *deadlockDetector) checkTaskWait(l *Lock, w *waiter) {
	d.mu.Lock()
	defer d.host.unlock()
	if d.phase == phaseClosed || !w.isPendingOn(l) {
		return
	}
	d.taskWaits.add(w.taskWatch.task, l)
	w.taskWatch.timer.Reset(taskCycleInterval)

	// Workers of one task that merely take turns are not stuck.
	own := d.taskWaits.findCycle(d.table, l)
	if own != nil && time.Duration(d.cfg.Now()-own.entry.Since) >= d.cfg.DeadlockWait {
		d.failYoungerWait(l, own)
	}
}

// stopTaskWatch must be called when l's request stops waiting.
func (d *deadlockDetector) stopTaskWatch(l *Lock, w *waiter) {
	if w.taskWatch != nil {
		w.taskWatch.timer.Stop()
		d.taskWaits.remove(w.taskWatch.task, l)
	}
}
