package storage

import (
	"hash/crc32"

	"github.com/hashicorp/raft"
)

// An AppliedMark identifies the last log entry that this host had applied when it stopped. The zero
// value identifies no entry.
type AppliedMark struct {
	Index uint64 `json:"index"`

	// Only older versions use these fields. After a downgrade, they would take a mark without them
	// as proof that the host has diverged.
	Term uint64 `json:"term"`
	Sum  uint32 `json:"sum"` // CRC-32C of the entry's data
}

// AppliedMark returns the entry that SaveAppliedMark last recorded, possibly before a restart.
func (d *Directory) AppliedMark() AppliedMark { return *d.appliedMark.Load() }

// SaveAppliedMark durably records that an entry has been applied, unless a later entry is already
// recorded. It must not be called concurrently.
func (d *Directory) SaveAppliedMark(l *raft.Log) error {
	if l.Index <= d.AppliedMark().Index {
		return nil
	}
	mark := AppliedMark{Index: l.Index, Term: l.Term, Sum: crc32.Checksum(l.Data, castagnoli)}
	if err := d.Store.putJSON(bucketLog, keyApplied, mark); err != nil {
		return err
	}
	d.appliedMark.Store(&mark)
	return nil
}
