package storage

import (
	"hash/crc32"

	"github.com/hashicorp/raft"
)

// An AppliedMark identifies an entry that this host has applied. It outlives both the daemon and
// the entry, so that a restarted host notices if the cluster has another entry at that index. The
// zero value marks nothing.
type AppliedMark struct {
	Index uint64 `json:"index"`
	Term  uint64 `json:"term"`
	Sum   uint32 `json:"sum"` // CRC-32C of the entry's data
}

// MarkOf returns the mark that identifies an entry.
func MarkOf(l *raft.Log) AppliedMark {
	return AppliedMark{Index: l.Index, Term: l.Term, Sum: crc32.Checksum(l.Data, castagnoli)}
}

// AppliedMark returns the last mark that was saved, by this daemon or an earlier one.
func (d *Directory) AppliedMark() AppliedMark { return *d.appliedMark.Load() }

// SaveAppliedMark records that an entry was applied, unless a later one is recorded already. Calls
// must not overlap.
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

// IsMarkOutdated reports whether the newest snapshot is later than the mark. It never blocks.
func (d *Directory) IsMarkOutdated() bool { return d.AppliedMark().Index < d.trigger.index.Load() }
