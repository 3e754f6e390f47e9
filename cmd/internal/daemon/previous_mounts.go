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

// previousMounts says whether processes still use the mounts of earlier runs of this host's daemon.
// If none does, no process can work under the locks of those runs, and their session can end at
// once. Otherwise its lease must run out.
type previousMounts struct {
	areUnused bool
	reason    string // why they are unused, or why not
	// the earlier runs and those of their mounts that are in use, with this run's boot and directory
	record mountuse.Record
}

// checkPreviousMounts looks for the users of the mounts that a node has recorded. It must be called
// before this run mounts anything. findUsers is mountuse.FindUsers, except in tests.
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

// recheckPause is the shortest time between two searches for the users of earlier mounts.
const recheckPause = 50 * time.Millisecond

// watchPreviousMounts ends the sessions of earlier runs as soon as nothing uses their mounts. It
// gives up when they have expired. own are the mounts of this run.
func (d *daemon) watchPreviousMounts(ctx context.Context, own []mountuse.Mount) {
	record := d.previousMounts.record
	// The kernel has given a device number to this run only if the earlier mount had ended.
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
		case <-time.After(max(recheckPause, 10*time.Since(began))): // a search may read all of /proc
		case <-ctx.Done():
			return
		}
	}
}

// recordWith records the mounts of this run for the next one, beside those of earlier runs that
// were still in use at the start. runs are those that have no other mounts. It returns when the
// record is on disk.
func (e previousMounts) recordWith(node *cluster.Node, runs []uint32, mounts []mountuse.Mount) error {
	e.record.Runs, e.record.Mounts = runs, slices.Concat(e.record.Mounts, mounts)
	record, err := json.Marshal(e.record)
	if err != nil {
		return err
	}
	return node.SaveMounts(record)
}

// recordMount records a mount before any process can open a file in it. The next run of this host
// then checks whether a process still uses it.
func (d *daemon) recordMount(mountPoint string, others bool) error {
	m, err := mountuse.MountOf(mountPoint)
	if err != nil {
		return err
	}
	m.Others = others
	d.recordedMounts = append(d.recordedMounts, m)
	runs := d.host.InstancesWithSessions(d.previousMounts.record.Runs)
	if len(d.recordedMounts) == len(d.o.Mounts) { // a copy of an incomplete record must prove nothing
		runs = append(runs, d.host.InstanceID())
	}
	return d.previousMounts.recordWith(d.node, runs, d.recordedMounts)
}
