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
	"google.golang.org/protobuf/proto"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// SaveLogEnd writes a backup (see SaveSnapshot) of a data directory that no daemon is using. The
// backup includes every entry in the log. The last few entries may never have been committed,
// because the directory does not record which ones were. SaveLogEnd does not modify the directory,
// which may be on a read-only file system.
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
	r, err := c.replayLog(filepath.Join(dir, logName))
	if err != nil {
		return err
	}
	return r.Save(w, c.Identity)
}

// A Replay applies log entries outside of raft, whether or not they were committed. If an entry
// crashes the state machine, the Replay keeps the state from before that entry. It only counts the
// remaining commands, so that a backup can say how many were left out.
type Replay struct {
	View *state.View // the state after the last applied entry
	End  LogPosition // position of the last entry seen, applied or not

	state   *state.State
	omitted *OmittedEntries
}

// NewReplay starts a replay from the state s, which must reflect all entries up to the given log
// position.
func NewReplay(s *state.State, at LogPosition) *Replay {
	return &Replay{View: s.View(), End: at, state: s}
}

// Apply applies the next command entry.
func (r *Replay) Apply(index uint64, entry []byte) error {
	if r.omitted == nil {
		_, err := r.state.Apply(index, entry)
		if _, hasCrashed := errors.AsType[*state.Crash](err); !hasCrashed {
			r.View = r.state.View()
			return err
		}
		r.omitted = &OmittedEntries{Index: index}
	}

	var batch statepb.Batch
	err := proto.Unmarshal(entry, &batch)
	for _, c := range batch.Commands {
		if c.Session != 0 {
			r.omitted.Commands++
		}
	}
	return err
}

// Save writes r.View as a backup, in the format of SaveSnapshot.
func (r *Replay) Save(w io.Writer, id Identity) error {
	return SaveSnapshot(w, r.View, SnapshotInfo{
		Cluster: id.Cluster, Host: id.Name, Index: r.View.Index(), Created: time.Now().UTC(), LogEnd: &r.End, LeftOut: r.omitted,
	})
}

// lockForReading takes a shared lock that keeps daemons out of a data directory until the result is
// closed.
func lockForReading(dir string) (io.Closer, error) {
	if _, err := os.Stat(filepath.Join(dir, storeName)); errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("it is not a lockfs data directory: %s is missing; pass the host's data directory with --data-dir", storeName)
	} else if err != nil {
		return nil, err
	}

	h, err := os.Open(filepath.Join(dir, lockName))
	if errors.Is(err, os.ErrNotExist) { // a directory moved aside by a reset has no lock file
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
	return nil, &kindError{ErrInUse, fmt.Sprintf("a daemon is using it%s and is not responding yet; try again in a moment, or stop that daemon",
		describeHolder(h))}
}

// replayLog applies the log in dir on top of the snapshot, if there is one.
func (c *Contents) replayLog(dir string) (*Replay, error) {
	r := NewReplay(state.New(), LogPosition{})
	if c.Snapshot != nil {
		r = NewReplay(c.Snapshot.State, LogPosition{c.Snapshot.Term, c.Snapshot.Index})
	}

	if c.Last > r.End.Index {
		for _, info := range c.list.Segments {
			path := filepath.Join(dir, segment.FileName(info))
			b, err := os.ReadFile(path)
			if err != nil {
				return nil, err
			}
			_, err = scanSegment(b, info, func(l *raft.Log) error {
				// Skip entries that the snapshot covers, and those truncated from a sealed segment.
				isTruncated := !info.SealTime.IsZero() && l.Index > info.MaxIndex
				if l.Index <= r.End.Index || isTruncated {
					return nil
				}
				r.End = (LogPosition{l.Term, l.Index})
				if l.Type != raft.LogCommand {
					return nil
				}
				return r.Apply(l.Index, l.Data)
			})
			if err != nil {
				return nil, fmt.Errorf("%s: %w", path, err)
			}
		}
	}

	if r.End.Index == 0 {
		return nil, ErrNothingStored
	}
	return r, nil
}
