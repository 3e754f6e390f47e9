package storage

import (
	"slices"
	"sync"

	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// This file works around problems in raft-wal v0.4.0. segmentList and segmentFiler correct the
// segment metadata that it stores, and rotation prevents a race.

// segmentList stores raft-wal's list of segments in lockfs.db.
type segmentList struct {
	store *Store
	files *logFiles
	// withFile lists the segments whose files exist. It holds file names rather than IDs, because
	// raft-wal reuses the ID of a segment that it failed to open.
	withFile []string
	rotation rotation
}

var _ types.MetaStore = (*segmentList)(nil)

func (m *segmentList) Load(string) (types.PersistentState, error) {
	list, err := m.store.segments()
	m.withFile = nil
	for _, s := range list.Segments {
		m.withFile = append(m.withFile, segment.FileName(s))
	}
	return list, err
}

// CommitState creates the files of any new segments, and only then stores the list, so that a
// listed segment always exists on disk.
func (m *segmentList) CommitState(list types.PersistentState) error {
	defer m.rotation.finish()

	var withFile []string
	list.Segments = slices.Clone(list.Segments)
	for i, s := range list.Segments {
		list.Segments[i].Codec = codecID
		if !slices.Contains(m.withFile, segment.FileName(s)) {
			if err := m.files.prepare(s); err != nil {
				return err
			}
		}
		withFile = append(withFile, segment.FileName(s))
	}

	if err := m.store.putJSON(bucketLog, keySegments, list); err != nil {
		return err
	}
	m.withFile = withFile
	return nil
}

func (m *segmentList) GetStable(key []byte) ([]byte, error) { return m.store.Get(key) }
func (m *segmentList) SetStable(key, value []byte) error    { return m.store.Set(key, value) }
func (m *segmentList) Close() error                         { return nil }

// segmentFiler creates and opens segments for raft-wal, working around two bugs in that library:
//
//   - It labels every new segment with its default codec, and so would reject the segment after a
//     restart. segmentFiler and segmentList substitute our codec's ID.
//   - It seals a truncated segment without writing an index, which makes the segment unreadable
//     after a restart. segmentFiler scans such a segment from start to end instead.
type segmentFiler struct {
	*segment.Filer
	files    *logFiles
	rotation *rotation
}

var _ types.SegmentFiler = segmentFiler{}

func (f segmentFiler) Create(info types.SegmentInfo) (types.SegmentWriter, error) {
	info.Codec = codecID
	w, err := f.Filer.Create(info)
	return tailSegment{w, f.rotation}, err
}

// RecoverTail scans a segment from start to end. It uses read-ahead, because raft-wal makes two
// small reads per entry.
func (f segmentFiler) RecoverTail(info types.SegmentInfo) (types.SegmentWriter, error) {
	scanned := &scannedFile{logFiles: f.files}
	defer scanned.finishScan()
	w, err := segment.NewFiler(f.files.dir, scanned).RecoverTail(info)
	return tailSegment{w, f.rotation}, err
}

func (f segmentFiler) Open(info types.SegmentInfo) (types.SegmentReader, error) {
	if info.IndexStart == 0 {
		return f.RecoverTail(info)
	}
	return f.Filer.Open(info)
}

// tailSegment wraps the last segment to detect when raft-wal starts switching to a new one. DiskLog
// must not modify the log during that switch (see the rotation type).
//
// raft-wal calls Sealed after each append. If the result is true, it creates the next segment in
// another goroutine.
type tailSegment struct {
	types.SegmentWriter
	rotation *rotation
}

func (t tailSegment) Sealed() (bool, uint64, error) {
	sealed, index, err := t.SegmentWriter.Sealed()
	if sealed {
		t.rotation.start()
	}
	return sealed, index, err
}

// rotation tracks raft-wal's background switch from a full segment to a new one. raft-wal allows
// DeleteRange to run after an append has filled a segment but before the switch. DeleteRange can
// itself start a new segment, which the switch would then mistake for the full one. DiskLog
// therefore waits for the switch to finish before it modifies the log.
type rotation struct {
	mu   sync.Mutex
	done chan struct{} // closed when the current rotation finishes; nil if there is none
}

func (r *rotation) start() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.done == nil {
		r.done = make(chan struct{})
	}
}

// finish records that the switch to a new segment is complete, and unblocks calls to await. It is
// called after the segment list has been updated, while raft-wal still holds its own lock.
func (r *rotation) finish() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.done != nil {
		close(r.done)
		r.done = nil
	}
}

// await blocks until any rotation in progress has updated the segment list.
func (r *rotation) await() {
	r.mu.Lock()
	done := r.done
	r.mu.Unlock()
	if done != nil {
		<-done
	}
}
