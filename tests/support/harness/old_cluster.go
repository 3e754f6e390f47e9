package harness

import (
	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// PrepareOldCluster makes the daemon create its cluster at the given format level, as the release
// of that level did. Call it before the first start.
func (d *Daemon) PrepareOldCluster(level uint32) {
	d.t.Helper()
	dir, err := storage.Lock(d.options.Data, storage.LockOptions{})
	fixture.Must(d.t, err)
	defer dir.Release()

	id := storage.NewIdentity(storage.HostName("", ""))
	id.SetNewCluster(storage.NewID())
	id.Format = level
	fixture.Must(d.t, dir.Create(id))
}
