package lockd_test

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// slowProcesses is a fake lockd.Processes that makes one process slow to inspect. For that process,
// Owner.Has blocks until the gate channel is closed. The process must have no queued requests until
// then, because the host also calls Owner.Has to build their reports.
type slowProcesses struct {
	*processes
	slow uint32
	gate chan struct{}
}

func (p *slowProcesses) Owner(tid uint32, file process.File) lockd.Owner {
	if tid != p.slow {
		return p.processes.Owner(tid, file)
	}
	return slowOwner{p.processes.Owner(tid, file), p.gate}
}

type slowOwner struct {
	lockd.Owner
	gate chan struct{}
}

func (o slowOwner) Has(d process.Descriptor) bool {
	<-o.gate
	return o.Owner.Has(d)
}

// An heir has inherited locks that block a stranger's request, and the heir's own request is queued
// behind the stranger's. Once the host has found the inherited locks, the heir may overtake; until
// then, this looks like a deadlock. The test delays that search. In the meantime, the heir's
// request must keep waiting, and must still be able to time out.
func TestRequestWaitsInItsQueueForALongSearch(t *testing.T) {
	const parent, slowHeir, heir, stranger = 1, 2, 3, 4
	procs := &slowProcesses{processes: newProcesses(), slow: slowHeir}
	procs.heirs[parent] = []uint32{slowHeir, heir}
	bubbleWith(t, lockd.Config{Processes: procs, DeadlockWait: time.Second}, func(r *rig) {
		procs.gate = make(chan struct{})
		for range 100 {
			r.lock(r.make("/d/a"), queue.PR, parent)
		}
		r.must(r.h.LockAsync(call(stranger), new(lockd.Lock), lockd.Request{Ino: r.make("/d/"), Mode: queue.EX}))
		faketime.Sleep(time.Second) // until everything is reported
		ino := r.make("/d/b")
		request := func(pid uint32, req lockd.Request) *pendingCall {
			return r.callAsync(pid, new(lockd.Lock), func(c *lockd.Call, l *lockd.Lock) error {
				c.UID = 1000 // both heirs have the same user, so they share a turn
				return r.h.Lock(c, l, req)
			})
		}
		first := request(slowHeir, lockd.Request{Ino: ino, Mode: queue.PR}).mustWait()
		patient := request(heir, lockd.Request{Ino: ino, Mode: queue.PR}).mustWait()
		request(heir, lockd.Request{Ino: ino, Mode: queue.PR, Wait: time.Millisecond}).mustEnd(lockd.ErrTimeout)
		request(heir, lockd.Request{Ino: ino, Mode: queue.PR, Flags: queue.NoQueue}).mustEnd(lockd.ErrBusy)
		faketime.Sleep(5 * time.Second)
		patient.mustWait()
		close(procs.gate)
		first.mustEnd(nil)
		patient.mustEnd(nil)
	})
}

// Finding a process's own locks can be slow even if it has few, because it may have thousands of
// descriptors. Each user's searches run one at a time, so one slow search delays that user's other
// requests. Those requests must still be able to time out.
func TestRequestDoesNotWaitLongForAShortSearch(t *testing.T) {
	const slow, other = 1, 2
	procs := &slowProcesses{processes: newProcesses(), slow: slow}
	bubbleWith(t, lockd.Config{Processes: procs}, func(r *rig) {
		procs.gate = make(chan struct{})
		ino := r.make("/a")
		r.lock(ino, queue.PR, slow)
		for i := range uint32(crowdSize) {
			r.lock(ino, queue.PR, 10+i)
		}
		faketime.Sleep(time.Second) // until everything is reported
		request := func(pid uint32) *pendingCall {
			return r.callAsync(pid, new(lockd.Lock), func(c *lockd.Call, l *lockd.Lock) error {
				c.UID = 1000
				return r.h.Lock(c, l, lockd.Request{Ino: ino, Mode: queue.EX, Wait: time.Millisecond})
			})
		}
		first := request(slow)
		faketime.Sleep(time.Second)
		request(other).mustEnd(lockd.ErrTimeout)
		first.mustWait()
		close(procs.gate)
		first.mustEnd(lockd.ErrTimeout)
	})
}
