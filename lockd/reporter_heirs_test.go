package lockd_test

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// TestHeirIsNamed checks that when a lock's process exits while its child has the descriptor, all
// hosts list the child as the holder.
func TestHeirIsNamed(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, _ := r.start(lockd.Config{Name: "host2"})
		ino := r.make("/a")
		l := r.lock(ino, queue.EX, 7)
		faketime.Sleep(time.Minute)
		r.procs.set(func(p *processes) { p.gone[7], p.heirs[7] = true, []uint32{8} })
		faketime.Sleep(time.Minute)
		for _, h := range []*lockd.Host{r.h, host2} {
			if locks := h.Locks(ino); len(locks) != 1 || locks[0].Tgid != 8 || locks[0].Comm != "commI" {
				t.Errorf("%s lists %+v, want the heir, process 8", h.Name(), locks)
			}
		}
		r.procs.set(func(p *processes) { p.gone[8] = true })
		faketime.Sleep(time.Minute)
		r.h.Release(l)
		faketime.Sleep(time.Minute)
		if locks := host2.Locks(ino); len(locks) != 0 {
			t.Errorf("listing after the release = %+v, want none", locks)
		}
	})
}

// A shell opens a file and locks it with flock(1). Two of its children, A and B, inherit the lock.
// After flock exits, listings show A as the holder. B then becomes part of a wait cycle that
// includes the lock. A is not waiting and could still release the lock, so the deadlock must be
// broken only after Config.DeadlockWait.
func TestDeadlockIsFoundAfterAnHeirWasNamed(t *testing.T) {
	const shell, flock, heir, waiter, other = 1, 2, 3, 4, 5
	hosts(t, 2, func(m *many) {
		a, b := m.make("/a"), m.make("/b")
		m.must(m.h.Lock(call(flock), &lockd.Lock{Opener: shell}, lockd.Request{Ino: a, Mode: queue.EX}))
		m.has(1, other, b, queue.EX)
		faketime.Sleep(time.Second)
		m.procs[0].set(func(p *processes) {
			p.gone[flock], p.heirs[flock], p.heirs[shell] = true, []uint32{heir}, []uint32{heir, waiter}
		})
		m.stands(m.requestFrom(0, waiter, lockd.Request{Ino: b, Mode: queue.EX}))
		if locks := m.hosts[1].Locks(a); len(locks) != 1 || locks[0].Tgid != heir {
			t.Fatalf("remote listing = %+v, want the heir as the holder", locks)
		}
		last := m.requestFrom(1, other, lockd.Request{Ino: a, Mode: queue.EX})
		faketime.Sleep(time.Minute)
		m.oneVictim(last)
	})
}
