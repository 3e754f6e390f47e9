package state

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// ReadSnapshot reads a complete snapshot. For any input, it returns either an error or a state that
// satisfies [State.Check], and its memory use is at most a small multiple of the input size.
func ReadSnapshot(r io.Reader) (*State, error) {
	sr := &snapshotReader{r: bufio.NewReaderSize(r, 1<<16), sum: crc32.New(castagnoli)}
	s, err := sr.read()
	if err != nil {
		todo := "use another snapshot, or reset this host and join again"
		if errors.Is(err, ErrNewerVersion) {
			todo = "install the version of lockfs that wrote it"
		}
		return nil, fmt.Errorf("lockfs: read a snapshot: %w, after %d bytes; %s", err, sr.n, todo)
	}
	return s, nil
}

type snapshotReader struct {
	r          *bufio.Reader
	sum        hash.Hash32
	n          int64
	count      uint64
	rank       int // statepb.Record field number of the last record
	lastNumber uint64
	buf        []byte
	s          *State

	reports loadedReports
}

func (r *snapshotReader) read() (*State, error) {
	head, err := r.readBytes(uint32(len(snapshotMagic) + 4))
	if err != nil {
		return nil, err
	}
	version := binary.LittleEndian.Uint32(head[len(snapshotMagic):])
	switch {
	case string(head[:len(snapshotMagic)]) != snapshotMagic:
		return nil, fmt.Errorf("%w: it is not a snapshot of lockfs", ErrCorrupt)
	case version != snapshotVersion:
		return nil, fmt.Errorf("%w: snapshot version %d, this program reads version %d", ErrNewerVersion, version, snapshotVersion)
	}

	r.s, r.reports.details = New(), make(map[ReportDetails]*ReportDetails)
	r.s.cur.nodes.Delete(Root)
	for {
		more, err := r.readRecord()
		if err != nil {
			return nil, err
		}
		if !more {
			break
		}
	}

	if r.count == 0 {
		return nil, fmt.Errorf("%w: it has no records", ErrCorrupt)
	}
	if err := cmp.Or(r.s.cur.check(), r.s.checkQueues()); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	r.s.buildIndexes()
	if err := r.s.checkTeardownProgress(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return r.s, nil
}

// readChunk limits how many bytes readBytes allocates ahead of the data that it has actually read.
const readChunk = 64 << 10

// readBytes reads n bytes, which are valid until the next call. It allocates as the data arrives,
// so that a corrupt length cannot cause a huge allocation.
func (r *snapshotReader) readBytes(n uint32) ([]byte, error) {
	buf := r.buf[:0]
	for left := int(n); left > 0; {
		part := min(left, readChunk)
		at := len(buf)
		buf = slices.Grow(buf, part)[:at+part]
		got, err := io.ReadFull(r.r, buf[at:])
		r.n += int64(got)
		if err == io.EOF || err == io.ErrUnexpectedEOF {
			return nil, fmt.Errorf("%w: it is truncated", ErrCorrupt)
		}
		if err != nil {
			return nil, err
		}
		left -= part
	}
	r.buf = buf
	r.sum.Write(buf)
	return buf, nil
}

// readRecord reads one record. It returns false after the trailer.
func (r *snapshotReader) readRecord() (bool, error) {
	b, err := r.readBytes(4)
	if err != nil {
		return false, err
	}
	n := binary.LittleEndian.Uint32(b)
	if n == trailerMark {
		return false, r.readTrailer()
	}
	if n > maxRecord {
		return false, fmt.Errorf("%w: a record of %d bytes", ErrCorrupt, n)
	}

	if b, err = r.readBytes(4); err != nil {
		return false, err
	}
	want := binary.LittleEndian.Uint32(b)
	if b, err = r.readBytes(n); err != nil {
		return false, err
	}
	if crc32.Checksum(b, castagnoli) != want {
		return false, fmt.Errorf("%w: checksum of record %d", ErrCorrupt, r.count)
	}

	rec := new(statepb.Record)
	if err := proto.Unmarshal(b, rec); err != nil {
		return false, fmt.Errorf("%w: record %d: %w", ErrCorrupt, r.count, err)
	}
	if err := r.loadRecord(rec); err != nil {
		return false, fmt.Errorf("record %d: %w", r.count, err)
	}
	r.count++
	return true, nil
}

func (r *snapshotReader) readTrailer() error {
	b, err := r.readBytes(8)
	if err != nil {
		return err
	}
	if n := binary.LittleEndian.Uint64(b); n != r.count {
		return fmt.Errorf("%w: %d records instead of %d", ErrCorrupt, r.count, n)
	}

	want := r.sum.Sum32()
	if b, err = r.readBytes(4); err != nil {
		return err
	}
	if binary.LittleEndian.Uint32(b) != want {
		return fmt.Errorf("%w: checksum of the snapshot", ErrCorrupt)
	}

	if _, err := r.r.ReadByte(); err != io.EOF {
		if err != nil {
			return err
		}
		return fmt.Errorf("%w: data after the end", ErrCorrupt)
	}
	return nil
}

// The kinds of records, in the order in which they follow the header of a snapshot. The values are
// their field numbers in statepb.Record.
const (
	rankSession = iota + 2
	rankNode
	rankLock
	rankRanges
	rankDelay
	rankHost
	rankReport
	rankSuspicion
	rankDeadlock
	rankUnsearched
	rankPersistent
)

// loadRecord adds a record to the state. It also checks the order of the records, which
// [State.Check] cannot do afterwards.
func (r *snapshotReader) loadRecord(rec *statepb.Record) error {
	if err := checkFields(rec); err != nil {
		return err
	}
	if (r.count == 0) != (rec.GetHeader() != nil) {
		return fmt.Errorf("%w: the header is not the first record", ErrCorrupt)
	}
	v := &r.s.cur
	switch x := rec.Record.(type) {
	case *statepb.Record_Header:
		return r.loadHeader(x.Header)
	case *statepb.Record_Session:
		return r.loadInOrder(rankSession, x.Session.Id, x.Session, func() error {
			return v.loadSession(x.Session)
		})
	case *statepb.Record_Node:
		return r.loadInOrder(rankNode, x.Node.Ino, x.Node, func() error { return v.loadNode(x.Node) })
	case *statepb.Record_Lock:
		return r.loadInOrder(rankLock, x.Lock.Ino, x.Lock, func() error { return v.loadLock(x.Lock) })
	case *statepb.Record_Ranges:
		return r.loadInOrder(rankRanges, x.Ranges.Ino, x.Ranges, func() error { return v.loadRanges(x.Ranges) })
	case *statepb.Record_Delay:
		return r.loadInOrder(rankDelay, x.Delay.Ino, x.Delay, func() error {
			v.delays.Set(x.Delay.Ino, lockDelay{duration: x.Delay.Left, until: x.Delay.Until, clockID: x.Delay.Clock})
			return nil
		})
	case *statepb.Record_Host:
		return r.loadInOrder(rankHost, uint64(v.hosts.Len()), x.Host, func() error { return v.loadHost(x.Host) })
	case *statepb.Record_Report:
		return r.loadInOrder(rankReport, x.Report.GetReport().GetIno(), x.Report, func() error {
			return v.loadReport(x.Report, &r.reports)
		})
	case *statepb.Record_Suspicion:
		return r.loadInOrder(rankSuspicion, x.Suspicion.Id, x.Suspicion, func() error {
			return v.loadSuspicion(x.Suspicion)
		})
	case *statepb.Record_Deadlock:
		return r.loadInOrder(rankDeadlock, uint64(len(v.deadlocks)), x.Deadlock, func() error {
			return v.loadDeadlock(x.Deadlock)
		})
	case *statepb.Record_Unsearched:
		return r.loadInOrder(rankUnsearched, uint64(len(v.deferredSearches)), x.Unsearched, func() error {
			v.deferredSearches = append(v.deferredSearches, ReportKey{Ino: x.Unsearched.Ino, Session: x.Unsearched.Session, ID: x.Unsearched.Id})
			return nil
		})
	case *statepb.Record_Persistent:
		return r.loadInOrder(rankPersistent, uint64(v.persistent.Len()), x.Persistent, func() error {
			return v.loadPersistentLock(x.Persistent)
		})
	}
	return fmt.Errorf("%w: empty", ErrCorrupt)
}

// loadInOrder checks that a record is in the right position in the snapshot, and then calls load.
// The rank argument stands for the record's kind, and number is its sort key within that kind,
// such as an inode number or a session ID.
//
// Records must be sorted by rank and then by number. Only byte-range records and reports may
// repeat a number, because a file can have several of them. Host IDs are not numbers, so loadHost
// checks their order.
func (r *snapshotReader) loadInOrder(rank int, number uint64, m proto.Message, load func() error) error {
	if err := checkFields(m); err != nil {
		return err
	}
	if !r.isInOrder(rank, number) {
		return fmt.Errorf("%w: out of order", ErrCorrupt)
	}
	r.rank, r.lastNumber = rank, number
	return load()
}

func (r *snapshotReader) isInOrder(rank int, number uint64) bool {
	if rank != r.rank {
		return rank > r.rank
	}
	if number != r.lastNumber {
		return number > r.lastNumber
	}
	return rank == rankRanges || rank == rankReport
}

func (r *snapshotReader) loadHeader(h *statepb.Header) error {
	if err := checkFields(h); err != nil {
		return err
	}
	if h.Limits == nil {
		return fmt.Errorf("%w: no limits", ErrCorrupt)
	}
	if err := checkFields(h.Limits); err != nil {
		return err
	}
	l, ok := Limits{}.merge(h.Limits)
	if !ok {
		return fmt.Errorf("%w: limits %v", ErrCorrupt, h.Limits)
	}
	if h.Level > NewestLevel {
		return fmt.Errorf("%w: format level %d, this program reads level %d", ErrNewerVersion, h.Level, NewestLevel)
	}

	v := &r.s.cur
	v.level = max(h.Level, FirstLevel)
	v.index = h.Index
	v.formatted = h.Formatted
	v.nextIno = h.NextIno
	v.lastSession = h.LastSession
	v.lastGrantSeq = h.Raises
	v.tokenBase = h.TokenBase
	v.tokenLead = h.TokenLead
	v.limits = l
	v.unlinkedDeletions = h.OrphanEnds
	v.nextDelay = h.NextDelay
	v.clock = time.Duration(h.Clock)
	v.clockSetAt = h.ClockSetAt
	v.dismissed = h.DismissedHosts
	v.sweep = searchSweep{passes: h.SweepPasses, next: ReportKey{Ino: h.SweepIno, Session: h.SweepSession, ID: h.SweepId}}
	if !v.loadFloors(h) {
		return fmt.Errorf("%w: malformed generation floors", ErrCorrupt)
	}
	return nil
}
