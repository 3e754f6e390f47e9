package storage

import (
	"slices"
	"sync"

	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// This file adapts raft-wal (v0.4.0): segmentList and segmentFiler correct what it stores of its
// segments, and rotation keeps it from a race.

// segmentList is raft-wal's list of segments, kept in lockfs.db.
type segmentList struct {
	store *Store
	files *logFiles
	// names of the files; raft-wal gives an ID to another segment if it could not open the first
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

// CommitState makes the file of a new segment, then stores the list.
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

// segmentFiler makes and opens segments for raft-wal.
//
// raft-wal writes its own codec into every new segment, whatever codec it was given, and would
// refuse these segments at the next start. So segmentFiler and segmentList put in the right one.
// raft-wal also seals a segment whose end it cut off without writing the index that it needs to
// read the segment at the next start. segmentFiler reads such a segment from start to end, as the
// last one.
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

// RecoverTail reads a segment from start to end. raft-wal makes two small reads for each entry.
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

// tailSegment is the segment that entries are appended to. raft-wal calls Sealed after an append.
// If the segment is full, raft-wal starts the next one in another goroutine.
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

// rotation is the start of the next segment. raft-wal lets DeleteRange run between the append that
// filled a segment and the start of the next one. It would then take a new segment for the full
// one. So DiskLog waits for the rotation before it changes anything.
type rotation struct {
	mu   sync.Mutex
	done chan struct{} // closed at the end of the rotation under way; nil: there is none
}

func (r *rotation) start() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.done == nil {
		r.done = make(chan struct{})
	}
}

// finish is called when the rotation has changed the list of segments. raft-wal still holds its lock.
func (r *rotation) finish() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.done != nil {
		close(r.done)
		r.done = nil
	}
}

// await returns when no rotation waits for raft-wal's lock or for the disk.
func (r *rotation) await() {
	r.mu.Lock()
	done := r.done
	r.mu.Unlock()
	if done != nil {
		<-done
	}
}
