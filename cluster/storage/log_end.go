package storage

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/segment"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/lockd/state"
)

// SaveLogEnd writes an operator's snapshot of a data directory that no daemon uses. It has every
// entry of the log. The last ones may never have been committed, and the directory alone cannot
// tell: the leader knew. SaveLogEnd changes nothing in the directory, which may be on a read-only
// file system.
func SaveLogEnd(w io.Writer, dir string) error {
	lock, err := lockForReading(dir)
	if err != nil {
		return err
	}
	defer lock.Close()
	c, err := Verify(dir)
	if err != nil {
		return err
	}
	s, end, err := c.stateAtLogEnd(filepath.Join(dir, logName))
	if err != nil {
		return err
	}
	view := s.View()
	return SaveSnapshot(w, view, SnapshotInfo{Cluster: c.Identity.Cluster, Host: c.Identity.Name, Index: view.Index(), Created: time.Now().UTC(),
		LogEnd: &end})
}

// lockForReading keeps daemons from using a data directory until the result is closed.
func lockForReading(dir string) (io.Closer, error) {
	if _, err := os.Stat(filepath.Join(dir, storeName)); errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("it is no data directory of a lockfs host: %s is missing; name that of the host with --data-dir", storeName)
	} else if err != nil {
		return nil, err
	}
	h, err := os.Open(filepath.Join(dir, lockName))
	if errors.Is(err, os.ErrNotExist) { // former contents that a reset moved aside have none
		return io.NopCloser(nil), nil
	}
	if err != nil {
		return nil, err
	}
	for err = unix.EINTR; errors.Is(err, unix.EINTR); {
		err = unix.Flock(int(h.Fd()), unix.LOCK_SH|unix.LOCK_NB)
	}
	if err == nil {
		return h, nil
	}
	defer h.Close()
	if !errors.Is(err, unix.EWOULDBLOCK) {
		return nil, fmt.Errorf("lock it: %w", err)
	}
	return nil, &kindError{ErrInUse, fmt.Sprintf("a daemon is using it%s and does not answer yet; try again in a moment, or stop that daemon",
		describeHolder(h))}
}

// stateAtLogEnd applies the log to the snapshot.
func (c *Contents) stateAtLogEnd(dir string) (*state.State, LogPosition, error) {
	s, end := state.New(), LogPosition{}
	if c.Snapshot != nil {
		s, end = c.Snapshot.State, LogPosition{c.Snapshot.Term, c.Snapshot.Index}
	}
	if c.Last > end.Index {
		for _, info := range c.list.Segments {
			path := filepath.Join(dir, segment.FileName(info))
			b, err := os.ReadFile(path)
			if err != nil {
				return nil, end, err
			}
			_, err = scanSegment(b, info, func(l *raft.Log) error {
				// in the snapshot, or cut off
				if l.Index <= end.Index || !info.SealTime.IsZero() && l.Index > info.MaxIndex {
					return nil
				}
				end = LogPosition{l.Term, l.Index}
				if l.Type != raft.LogCommand {
					return nil
				}
				_, err := s.Apply(l.Index, l.Data)
				return err
			})
			if err != nil {
				return nil, end, fmt.Errorf("%s: %w", path, err)
			}
		}
	}
	if end.Index == 0 {
		return nil, end, ErrNothingStored
	}
	return s, end, nil
}
