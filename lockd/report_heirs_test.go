package lockd_test

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
)

// TestHeirIsNamed ends the process that requested a lock while its child has the descriptor. All
// hosts then name the child.
func TestHeirIsNamed(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, _ := r.start(lockd.Config{Name: "host2"})
		ino := r.make("/a")
		l := r.lock(ino, queue.EX, 7)
		time.Sleep(time.Minute)
		r.procs.set(func(p *processes) { p.gone[7], p.heirs[7] = true, []uint32{8} })
		time.Sleep(time.Minute)
		for _, h := range []*lockd.Host{r.h, host2} {
			if locks := h.Locks(ino); len(locks) != 1 || locks[0].Tgid != 8 || locks[0].Comm != "commI" {
				t.Errorf("%s lists %+v", h.Name(), locks)
			}
		}
		r.procs.set(func(p *processes) { p.gone[8] = true })
		time.Sleep(time.Minute)
		r.h.Release(l)
		time.Sleep(time.Minute)
		if locks := host2.Locks(ino); len(locks) != 0 {
			t.Errorf("after the release: %+v", locks)
		}
	})
}
