package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/atomicfile"
	"github.com/lockfs/lockfs/lockd/state"
)

// restoreName is a file that exists while a snapshot is being restored to a directory. The restore
// ends with renaming lockfs.db into place and removing this file. So the directory is complete once
// lockfs.db exists, and useless before.
const restoreName = "restore" + tmpSuffix

// restoredTerm is raft's term of a restored snapshot.
const restoredTerm = 1

// RestoreOptions describe the cluster that Restore creates.
type RestoreOptions struct {
	Name string // of its first host; empty: the machine's
	// Replaces retires each host of the snapshot's cluster that finds the new one at the address of
	// a member. false: both clusters can run side by side, as in a drill.
	Replaces bool
}

// Restore makes dir the data directory of a new cluster, which begins with the state of an
// operator's snapshot. The cluster has an ID of its own. All sessions, locks and waits have ended
// in it, and its tokens continue far above the old ones (state.ResetForRestore).
//
// The only member is this host. Other hosts join it with empty directories. dir must be missing or
// empty. Open refuses a directory whose restore was interrupted by a crash; Restore can be called
// on it again.
//
// Restore reads and verifies the whole snapshot before it writes anything.
func Restore(dir string, r io.Reader, o RestoreOptions) error {
	if err := restore(dir, r, o); err != nil {
		return fmt.Errorf("lockfs: restore a snapshot to %s: %w", dir, err)
	}
	return nil
}

func restore(dir string, r io.Reader, o RestoreOptions) error {
	if dir == "" {
		return errors.New("no directory was specified; use --data-dir DIR")
	}
	missing, err := checkRestorable(dir)
	if err != nil {
		return err
	}
	info, s, err := readOperatorSnapshot(r)
	if err != nil {
		return err
	}
	s.ResetForRestore()
	id := NewIdentity(HostName(o.Name, ""))
	id.SetNewCluster(NewID())
	id.Founded = true
	if o.Replaces {
		if len(info.Cluster) != len(id.Cluster) {
			return fmt.Errorf("%w: it does not name the cluster to replace", ErrSnapshot)
		}
		id.Cluster = info.Cluster[len(info.Cluster)-lineageDigits:] + id.Cluster[lineageDigits:]
	}

	if missing {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return err
		}
	}
	if err := checkPermissions(dir); err != nil {
		return err
	}
	lock, err := lockDir(dir, false)
	if err != nil {
		return err
	}
	defer lock.Close()
	// again, as no other process can change it since it is locked
	if _, err := checkRestorable(dir); err != nil {
		return err
	}
	return fillRestored(dir, id, s)
}

// checkRestorable returns an error if a snapshot cannot be restored to a directory. missing reports
// whether the directory has yet to be made.
func checkRestorable(dir string) (missing bool, err error) {
	list, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	names := map[string]bool{}
	for _, e := range list {
		names[e.Name()] = true
	}
	if names[storeName] {
		return false, errors.New("it is already a host's data directory; choose one that is missing or empty, " +
			"and move this one away if it is no longer needed")
	}
	cutOff := names[restoreName]
	for name := range names {
		switch name {
		case lockName, "lost+found", restoreName:
		case logName, snapsName, storeName + tmpSuffix:
			if !cutOff {
				return false, fmt.Errorf("it contains %q; choose a directory that is missing or empty", name)
			}
		default:
			return false, fmt.Errorf("it contains %q; choose a directory that is missing or empty", name)
		}
	}
	return false, nil
}

// fillRestored makes a data directory of a locked one that is empty or has the rest of a restore
// that was cut off.
func fillRestored(dir string, id Identity, s *state.State) error {
	mark := filepath.Join(dir, restoreName)
	if err := errors.Join(os.WriteFile(mark, nil, 0o600), atomicfile.SyncDir(dir)); err != nil {
		return err
	}
	for _, rest := range []string{logName, snapsName} {
		if err := os.RemoveAll(filepath.Join(dir, rest)); err != nil {
			return err
		}
	}
	if err := makeDirs(dir); err != nil {
		return err
	}
	index := max(1, s.View().Index())
	if err := writeRestored(dir, id, index, s.View()); err != nil {
		return err
	}
	err := createStore(dir, id, func(to *Store) error {
		return errors.Join(
			to.putJSON(bucketLog, keyInstalled, installedSnapshot{index, restoredTerm}),
			to.put(bucketRaft, keyCurrentTerm, binary.LittleEndian.AppendUint64(nil, restoredTerm)))
	})
	if err != nil {
		return err
	}
	return errors.Join(os.Remove(mark), atomicfile.SyncDir(dir))
}

// placeholderAddress is the address of the only member in a restored snapshot. It is never used: a
// leader tells its own.
const placeholderAddress = "127.0.0.1:7420"

// writeRestored writes the snapshot that the new cluster begins with.
func writeRestored(dir string, id Identity, index uint64, view *state.View) error {
	snaps, err := openSnapshotStore(dir, hclog.NewNullLogger())
	if err != nil {
		return err
	}
	_, trans := raft.NewInmemTransport(placeholderAddress)
	defer trans.Close()
	self := raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(id.Host), Address: placeholderAddress}}}
	sink, err := snaps.Create(raft.SnapshotVersionMax, index, restoredTerm, self, 1, trans)
	if err != nil {
		return err
	}
	if err := (StateSnapshot{view}).Persist(sink); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}
