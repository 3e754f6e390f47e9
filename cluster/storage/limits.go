package storage

// Limits bound the space that the log takes on disk and the time that a start takes.
type Limits struct {
	// A snapshot is taken after so many entries, or after so many bytes of them. If the last
	// snapshot is larger than Bytes, both grow in proportion to it.
	Entries uint64
	Bytes   int64

	// The entries that stay in the log before a snapshot, for followers that lag.
	TrailingEntries uint64
	TrailingBytes   int64

	// SegmentBytes is the size at which the log continues in the next file. The last batch may go
	// past it.
	SegmentBytes int64
}

// DefaultLimits are those of a daemon.
var DefaultLimits = Limits{Entries: 32 << 10, Bytes: 16 << 20, TrailingEntries: 4096, TrailingBytes: 8 << 20, SegmentBytes: 4 << 20}

// entryOverhead is roughly the number of bytes that an entry takes in the log beside its data.
const entryOverhead = 48
