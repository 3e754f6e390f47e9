package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/atomicfile"
	"github.com/lockfs/lockfs/lockd/state"
)

// restoreName is a marker file that exists while a snapshot is being restored into a directory. A
// restore finishes by renaming lockfs.db into place and then removing the marker, so the directory
// is complete if and only if lockfs.db exists.
const restoreName = "restore" + tmpSuffix

// restoredTerm is the Raft term assigned to a restored snapshot.
const restoredTerm = 1

// RestoreOptions describe the cluster that Restore creates.
type RestoreOptions struct {
	Name string // name of the first host; empty for the machine's hostname
	// Replaces marks the new cluster as the successor of the snapshot's cluster, and of all earlier
	// restores of it. A host of those clusters stops permanently when it meets the new one.
	Replaces bool
	// AllowSecondCluster lets the new cluster start while the snapshot's cluster runs, as in a drill.
	AllowSecondCluster bool
}

// Restore creates the data directory of a new cluster in dir, starting from the state in a backup
// written by SaveSnapshot. The cluster gets a new ID. It has no sessions, locks or waiters, and its
// fencing tokens continue far above the old ones (see state.ResetForRestore).
//
// This host is the only member, and other hosts must join with empty data directories. dir must be
// missing or empty. If a crash interrupts the restore, the daemon refuses the directory, but
// Restore can be run on it again.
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
	former := describeFormerCluster(info.Cluster, s.View())
	s.ResetForRestore()
	s.RecordRestoreTime(time.Now())
	s.SkipTokensUntil(info.Created)
	if err := s.SkipTokensForAge(time.Since(info.Created)); err != nil {
		return err
	}

	id := NewIdentity(HostName(o.Name, ""))
	id.SetNewCluster(NewID())
	id.Founded = true
	if !o.AllowSecondCluster {
		id.FormerCluster = former
	}
	if o.Replaces {
		if len(info.Cluster) != idDigits {
			return fmt.Errorf("%w: it does not name the cluster to replace", ErrSnapshot)
		}
		id.Cluster = newSuccessorID(info.Cluster, time.Now())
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
	// Check again, now that the lock keeps other processes from changing the directory.
	if _, err := checkRestorable(dir); err != nil {
		return err
	}
	return fillRestored(dir, id, s)
}

// checkRestorable returns an error unless dir is missing, empty, or left over from an interrupted
// restore. The boolean result is true if dir still has to be created.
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

// fillRestored writes a restored state into a locked directory that is empty or left over from an
// interrupted restore.
func fillRestored(dir string, id Identity, s *state.State) error {
	// Make the marker durable first, so that after a crash a partial restore is recognized as one.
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

	// Create lockfs.db last, because its presence means that the directory is complete.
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

// placeholderAddress is the address recorded for the only member of a restored cluster. It is never
// dialed, because a leader announces its real address.
const placeholderAddress = "127.0.0.1:7420"

// writeRestored writes the new cluster's initial Raft snapshot.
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
