package storage

// Limits bound the log's disk usage, and with it the startup time.
type Limits struct {
	// Entries and Bytes limit how much is appended to the log between snapshots. Reaching either
	// limit triggers a snapshot. If the last snapshot is N times larger than the Bytes field, both
	// limits are multiplied by N.
	Entries uint64
	Bytes   int64

	// The amount of log to keep from before a snapshot, so that lagging followers can catch up.
	TrailingEntries uint64
	TrailingBytes   int64

	// SegmentBytes is the size at which a new log segment is started. A segment's last batch may
	// exceed it.
	SegmentBytes int64
}

// DefaultLimits are the limits that the daemon uses.
var DefaultLimits = Limits{Entries: 32 << 10, Bytes: 16 << 20, TrailingEntries: 4096, TrailingBytes: 8 << 20, SegmentBytes: 4 << 20}

// entryOverhead is the approximate size of a log entry on disk, excluding its data.
const entryOverhead = 48
