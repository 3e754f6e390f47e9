package daemon

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/lockfs/lockfs/cluster"
	"github.com/lockfs/lockfs/cmd/internal/mountuse"
)

// previousMounts records whether any process still uses the mounts of this host's previous daemons.
// If none does, nothing can still be working under a lock that those daemons granted, so the
// previous sessions can be closed immediately. Otherwise the sessions must be left to expire.
type previousMounts struct {
	areUnused bool
	reason    string // explains areUnused, for the log
	// record lists the earlier daemon instances on this host, and those of their mounts that are
	// still in use. It is saved for the next daemon, with this daemon's mounts added.
	record mountuse.Record
}

// checkPreviousMounts checks whether the mounts recorded in the node's data directory are still in
// use. It must be called before this daemon mounts anything. findUsers is mountuse.FindUsers,
// except in tests.
func checkPreviousMounts(node *cluster.Node, dataDir, bootID string, findUsers func([]mountuse.Mount) (mountuse.Users, error)) (previousMounts, error) {
	var e previousMounts
	if stored := node.PreviousMounts(); stored != nil {
		if err := json.Unmarshal(stored, &e.record); err != nil {
			return previousMounts{}, fmt.Errorf("read the record of earlier mounts: %w: %w", cluster.ErrDamaged, err)
		}
	}
	if err := e.record.SetDirectory(dataDir); err != nil {
		return previousMounts{}, err
	}
	e.areUnused, e.reason, e.record.Mounts = mountuse.CanCloseSessions(e.record, bootID, findUsers)
	e.record.BootID = bootID
	return e, nil
}

// recheckPause is the minimum time between two scans for processes that still use an earlier
// daemon's mounts.
const recheckPause = 50 * time.Millisecond

// watchPreviousMounts waits until no process uses the mounts of this host's earlier daemons, and
// then closes those daemons' sessions. It returns early if the sessions expire. The caller passes
// the current daemon's mounts.
func (d *daemon) watchPreviousMounts(ctx context.Context, own []mountuse.Mount) {
	record := d.previousMounts.record
	// If one of our mounts has the device number of a previous mount, that mount is gone: the
	// kernel would not have reused the number otherwise.
	record.Mounts = slices.DeleteFunc(slices.Clone(record.Mounts), func(earlier mountuse.Mount) bool {
		return slices.ContainsFunc(own, func(m mountuse.Mount) bool { return m.Dev == earlier.Dev })
	})

	for areUnused := d.previousMounts.areUnused; !areUnused && len(d.host.InstancesWithSessions(record.Runs)) > 0; {
		began := time.Now()
		areUnused, _, record.Mounts = mountuse.CanCloseSessions(record, record.BootID, mountuse.FindUsers)
		if areUnused {
			d.host.CloseUnusedSessions(record.Runs)
			return
		}
		select {
		case <-time.After(max(recheckPause, 10*time.Since(began))): // a scan may read all of /proc
		case <-ctx.Done():
			return
		}
	}
}

// recordWith saves a list of mounts to disk, for the next daemon to check. The list contains the
// given mounts, plus any earlier daemons' mounts that were still in use at startup.
//
// The runs argument holds the IDs of the daemon instances that the list fully covers. It must not
// include an instance that might have an unlisted mount in use.
func (e previousMounts) recordWith(node *cluster.Node, runs []uint32, mounts []mountuse.Mount) error {
	e.record.Runs, e.record.Mounts = runs, slices.Concat(e.record.Mounts, mounts)
	record, err := json.Marshal(e.record)
	if err != nil {
		return err
	}
	return node.SaveMounts(record)
}

// recordMount records a new mount, so that the next daemon on this host can check whether the mount
// is still in use. It must be called before any process can open a file in the mount. The others
// argument says whether the mount has the allow_other option.
func (d *daemon) recordMount(mountPoint string, others bool) error {
	m, err := mountuse.MountOf(mountPoint)
	if err != nil {
		return err
	}
	m.Others = others
	d.recordedMounts = append(d.recordedMounts, m)

	runs := d.host.InstancesWithSessions(d.previousMounts.record.Runs)
	// List this instance only once all its mounts are recorded. Otherwise, a copy of the incomplete
	// record could be used to close a session that is still in use.
	if len(d.recordedMounts) == len(d.o.Mounts) {
		runs = append(runs, d.host.InstanceID())
	}
	return d.previousMounts.recordWith(d.node, runs, d.recordedMounts)
}
