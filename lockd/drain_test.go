package lockd_test

import (
	"sync"
	"testing"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
)

// The processes of these tests.
const (
	drainHolder = 1 + iota
	drainChild
	drainNewcomer
	drainRemote
)

// startDrainJob makes drainHolder a holder that a drain waits for, with the child drainChild.
func (r *rig) startDrainJob() *lockd.Lock {
	r.procs.set(func(p *processes) { p.heirs[drainHolder] = []uint32{drainChild} })
	l := r.lock(r.make("/job"), queue.EX, drainHolder)
	r.must(r.h.SetGrace(l, lockd.NoticeGrace))
	return l
}

// lockElsewhere returns a request for a file that another host has locked, and a function that
// releases that lock.
func (r *rig) lockElsewhere() (lockd.Request, func()) {
	host2, _ := r.start(lockd.Config{Name: "host2"})
	busy := lockd.Request{Ino: r.make("/busy"), Mode: queue.EX}
	l := r.requestOn(host2, drainRemote, busy).mustEnd(nil).l
	return busy, func() { host2.Release(l) }
}

func (r *rig) mustAwaitHolders(want int) {
	r.Helper()
	if got := r.h.DrainReport().Holders; got.Count != want {
		r.Errorf("the drain waits for %+v, want %d holders", got, want)
	}
}

func TestDrainKeepsOnlyTheWaitsOfDescendantsAndOutput(t *testing.T) {
	bubble(t, func(r *rig) {
		busy, release := r.lockElsewhere()
		job := r.startDrainJob()
		output, campaign := busy, busy
		output.Purpose = lockd.ForOutput
		campaign.Purpose = lockd.ForLeadership
		newcomer := r.request(drainNewcomer, busy).mustWait()
		candidate := r.request(drainChild, campaign).mustWait()
		child := r.request(drainChild, busy).mustWait()
		writer := r.request(drainNewcomer, output).mustWait()

		r.must(r.h.BeginDrain())
		newcomer.mustEnd(lockd.ErrDraining)
		candidate.mustEnd(lockd.ErrDraining)
		r.request(drainChild, campaign).mustEnd(lockd.ErrDraining)
		r.h.Release(job)
		r.mustAwaitHolders(1) // the child's request can still be granted

		release()
		r.h.Release(child.mustEnd(nil).l)
		writer.mustEnd(nil)
		r.mustAwaitHolders(0)
		r.h.Release(writer.l)
	})
}

func TestOutputMakesNobodyAHolderInADrain(t *testing.T) {
	bubble(t, func(r *rig) {
		r.must(r.h.BeginDrain())
		output := r.request(drainNewcomer, lockd.Request{Ino: r.make("/log"), Mode: queue.PW, Purpose: lockd.ForOutput}).mustEnd(nil).l
		r.request(drainNewcomer, lockd.Request{Ino: r.make("/a"), Mode: queue.EX}).mustEnd(lockd.ErrDraining)
		convert := func(c *lockd.Call, l *lockd.Lock) error { return r.h.Convert(c, l, lockd.Request{Mode: queue.PR}) }
		r.callAsync(drainNewcomer, output, convert).mustEnd(lockd.ErrDraining)
		r.h.Release(output)
	})
}

func TestPackagesLockDoesNotAdmitItsOwnProcessInADrain(t *testing.T) {
	bubble(t, func(r *rig) {
		job := r.startDrainJob()
		r.must(r.h.BeginDrain())
		r.request(drainHolder, lockd.Request{Ino: r.make("/a"), Mode: queue.EX}).mustEnd(lockd.ErrDraining)
		r.h.Release(job)
	})
}

// Otherwise the drain could be reported as complete just before the child gets its lock.
func TestDrainRefusesAChildWhoseHolderEndsDuringItsRequest(t *testing.T) {
	bubble(t, func(r *rig) {
		job, ino := r.startDrainJob(), r.make("/a")
		r.must(r.h.BeginDrain())
		r.procs.set(func(p *processes) { p.during = sync.OnceFunc(func() { r.h.Release(job) }) })
		r.request(drainChild, lockd.Request{Ino: ino, Mode: queue.EX}).mustEnd(lockd.ErrDraining)
	})
}

func TestDrainRefusesARequestThatIsNotQueuedYet(t *testing.T) {
	bubble(t, func(r *rig) {
		job := r.startDrainJob()
		// The request releases the mutex to find out whether the conflicting lock is its own.
		r.procs.set(func(p *processes) { p.during = func() { _ = r.h.BeginDrain() } })
		r.request(drainNewcomer, lockd.Request{Ino: job.Ino(), Mode: queue.EX}).mustEnd(lockd.ErrDraining)
		r.h.Release(job)
	})
}
