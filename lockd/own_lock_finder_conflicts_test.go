package lockd_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// countingProcesses is a fake lockd.Processes that counts how often the host calls Owner.Has.
type countingProcesses struct {
	*processes
	count atomic.Int64
}

func (p *countingProcesses) Owner(tid uint32, file process.File) lockd.Owner {
	return countingOwner{p.processes.Owner(tid, file), &p.count}
}

type countingOwner struct {
	lockd.Owner
	count *atomic.Int64
}

func (o countingOwner) Has(d process.Descriptor) bool {
	o.count.Add(1)
	return o.Owner.Has(d)
}

// TestRequestFindsItsOwnLocksInCrowd requests a lock on a directory while many processes hold locks
// below it. The requester has taken one of those locks and inherited another. The host must find
// both without checking the descriptor of every lock. This must work even if the requester's lock
// is too new to have been reported.
func TestRequestFindsItsOwnLocksInCrowd(t *testing.T) {
	const p, parent = 10, 11
	for _, age := range []time.Duration{0, time.Second} {
		procs := &countingProcesses{processes: newProcesses()}
		procs.heirs[parent] = []uint32{p}
		bubbleWith(t, lockd.Config{Processes: procs}, func(r *rig) {
			dir := r.make("/db/")
			lockOwnFile := func(pid uint32) *lockd.Lock {
				ino := r.make(fmt.Sprint("/db/", pid))
				l := &lockd.Lock{File: process.File{Ino: ino}}
				r.must(r.h.Lock(call(pid), l, lockd.Request{Ino: ino, Mode: queue.EX}))
				return l
			}
			var crowd []*lockd.Lock
			for i := range uint32(100) {
				crowd = append(crowd, lockOwnFile(1000+i))
			}
			r.lock(r.make("/db/inherited"), queue.EX, parent)
			faketime.Sleep(time.Second)
			lockOwnFile(p)
			faketime.Sleep(age)

			procs.count.Store(0)
			request := r.request(p, lockd.Request{Ino: dir, Mode: queue.EX}).mustWait()
			if n := procs.count.Load(); n > 10 {
				t.Errorf("the host checked %d descriptors, want at most 10", n)
			}
			for _, l := range crowd {
				r.h.Release(l)
			}
			request.mustEnd(nil)
		})
	}
}

// TestManyWaitsSkipUnrelatedInheritedWait has one process request locks on many files below a
// locked directory. The process appears to have inherited the descriptor of the first request. That
// request cannot block the later ones, so they must ignore it. Otherwise each of them would make
// the table scan all waiting requests.
func TestManyWaitsSkipUnrelatedInheritedWait(t *testing.T) {
	procs := &countingProcesses{processes: newProcesses()}
	bubbleWith(t, lockd.Config{Processes: procs}, func(r *rig) {
		r.lock(r.make("/db/"), queue.EX, 20)
		for i := range uint64(30) {
			ino := r.make(fmt.Sprint("/db/", i))
			procs.count.Store(0)
			r.must(r.h.LockAsync(call(10), &lockd.Lock{File: process.File{Ino: i}}, lockd.Request{Ino: ino, Mode: queue.PR}))
		}
		if n := procs.count.Load(); n != 1 {
			t.Errorf("the last request checked %d descriptors, want only the directory's", n)
		}
	})
}
