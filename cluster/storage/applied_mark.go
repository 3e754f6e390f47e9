package storage

import (
	"hash/crc32"

	"github.com/hashicorp/raft"
)

// An AppliedMark identifies a log entry that this host has applied. It survives both restarts and
// log compaction, so that a restarted host can detect that the cluster has a different entry at
// that index. The zero value identifies no entry.
type AppliedMark struct {
	Index uint64 `json:"index"`
	Term  uint64 `json:"term"`
	Sum   uint32 `json:"sum"` // CRC-32C of the entry's data
}

// MarkOf returns the AppliedMark that identifies a log entry.
func MarkOf(l *raft.Log) AppliedMark {
	return AppliedMark{Index: l.Index, Term: l.Term, Sum: crc32.Checksum(l.Data, castagnoli)}
}

// AppliedMark returns the entry that SaveAppliedMark last recorded, possibly before a restart.
func (d *Directory) AppliedMark() AppliedMark { return *d.appliedMark.Load() }

// SaveAppliedMark durably records that an entry has been applied, unless a later entry is already
// recorded. It must not be called concurrently.
func (d *Directory) SaveAppliedMark(l *raft.Log) error {
	if l.Index <= d.AppliedMark().Index {
		return nil
	}
	mark := MarkOf(l)
	if err := d.Store.putJSON(bucketLog, keyApplied, mark); err != nil {
		return err
	}
	d.appliedMark.Store(&mark)
	return nil
}

// IsMarkOutdated reports whether the latest snapshot is newer than the log entry that
// SaveAppliedMark last recorded. It never blocks.
func (d *Directory) IsMarkOutdated() bool { return d.AppliedMark().Index < d.trigger.index.Load() }
