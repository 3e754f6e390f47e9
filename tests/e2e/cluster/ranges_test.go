package cluster

import (
	"testing"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestRangeLocksAreVisibleImmediately checks that another host sees a byte-range lock as soon as
// the locking call returns, and can take the range as soon as the holder has closed the file.
func TestRangeLocksAreVisibleImmediately(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Views: []string{"lock", "posix"}})
	var actors []*actor.Actor
	for _, d := range c.Hosts {
		actors = append(actors, actor.Start(t, d.PosixMount))
	}
	actors[0].MustReturn("ok", "mknod f")
	for _, a := range actors {
		waitForResult(t, a, "0", "size f")
		a.MustReturn("ok", "open f rdwr f")
	}
	for turn := range 60 {
		holder, other := actors[turn%len(actors)], actors[(turn+1+turn/len(actors)%2)%len(actors)]
		holder.MustReturn("ok", "open g rdwr f", "lock g w 0 0")
		other.MustReturn("w 0 0 pid=0", "test f w 0 0")
		holder.MustReturn("ok", "close g")
		other.MustReturn("ok", "lock f w 0 0", "lock f u 0 0")
	}
}
