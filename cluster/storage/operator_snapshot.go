package storage

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
)

// An operator's snapshot is the backup file that `lockfs snapshot` saves and restores. Its format
// is:
//
//	magic    8 bytes
//	format   u32
//	header   length u32, a SnapshotInfo in JSON
//	chunk …  length u32, bytes; the chunks together form a state snapshot
//	end      0 u32
//	sum      SHA-256 of everything before it
//
// All numbers are little-endian. The format can be written and read as a stream, and truncation is
// detected.
const (
	operatorMagic     = "lockfsSV"
	operatorFormat    = 1
	operatorChunk     = 64 << 10
	maxOperatorHeader = 64 << 10
)

// SnapshotInfo describes a backup file that `lockfs snapshot save` has written.
type SnapshotInfo struct {
	Cluster string    `json:"cluster"` // the cluster's ID
	Host    string    `json:"host"`    // name of the host that wrote it
	Index   uint64    `json:"index"`   // index of the last entry that it includes
	Created time.Time `json:"created"`

	// LogEnd is set if the host could not reach a majority. In that case the snapshot includes
	// every entry in the host's log, committed or not.
	LogEnd  *LogPosition    `json:"log-end,omitempty"`
	LeftOut *OmittedEntries `json:"left-out,omitempty"` // nil if all entries up to LogEnd were applied

	Nodes uint64 `json:"-"` // number of files and directories
	Bytes uint64 `json:"-"` // total size of their values and attributes
}

// OmittedEntries describes the entries at the end of a log that a backup leaves out, because they
// could not be applied. See [state.Crash].
type OmittedEntries struct {
	Index    uint64 `json:"index"`    // index of the first omitted entry
	Commands int    `json:"commands"` // number of omitted commands sent on behalf of processes
}

// LogPosition is a log entry's term and index. It is used to find the most complete of a cluster's
// logs: the one whose last entry has the highest term and, within that term, the highest index.
// That log contains every committed entry that any of the others does.
type LogPosition struct {
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
}

// SaveSnapshot writes a view in the backup format of `lockfs snapshot`, which VerifySnapshot and
// Restore can read.
func SaveSnapshot(w io.Writer, view *state.View, info SnapshotInfo) error {
	header, err := json.Marshal(info)
	if err != nil {
		return err
	}

	sum := sha256.New()
	chunks := &chunkWriter{to: io.MultiWriter(w, sum)}
	b := binary.LittleEndian.AppendUint32([]byte(operatorMagic), operatorFormat)
	b = append(binary.LittleEndian.AppendUint32(b, uint32(len(header))), header...)
	if _, err := chunks.to.Write(b); err != nil {
		return err
	}

	buffered := bufio.NewWriterSize(chunks, operatorChunk)
	if _, err := view.WriteTo(buffered); err != nil {
		return err
	}
	if err := buffered.Flush(); err != nil {
		return err
	}

	if _, err := chunks.to.Write(make([]byte, 4)); err != nil {
		return err
	}
	_, err = w.Write(sum.Sum(nil))
	return err
}

// chunkWriter frames the data of each Write as length-prefixed chunks.
type chunkWriter struct{ to io.Writer }

func (c *chunkWriter) Write(b []byte) (int, error) {
	for rest := b; len(rest) > 0; {
		n := min(len(rest), operatorChunk)
		if _, err := c.to.Write(binary.LittleEndian.AppendUint32(nil, uint32(n))); err != nil {
			return 0, err
		}
		if _, err := c.to.Write(rest[:n]); err != nil {
			return 0, err
		}
		rest = rest[n:]
	}
	return len(b), nil
}

// VerifySnapshot reads and verifies an entire backup written by SaveSnapshot, and returns its
// description. It returns ErrSnapshot if the backup is incomplete or corrupt. It also fails if the
// backup was written by a newer version of lockfs.
func VerifySnapshot(r io.Reader) (SnapshotInfo, error) {
	info, _, err := readOperatorSnapshot(r)
	return info, err
}

// readOperatorSnapshot reads and verifies a backup written by SaveSnapshot. Memory use is bounded
// by the data actually read, so corrupt length fields cannot cause huge allocations.
func readOperatorSnapshot(r io.Reader) (SnapshotInfo, *state.State, error) {
	sum := sha256.New()
	c := &chunkReader{from: bufio.NewReader(r), sum: sum}
	info, err := c.header()
	if err != nil {
		return info, nil, err
	}

	s, err := state.ReadSnapshot(c)
	switch {
	case c.err != nil && c.err != io.EOF:
		return info, nil, c.err
	case err != nil && !errors.Is(err, state.ErrNewerVersion):
		return info, nil, fmt.Errorf("%w: %w", ErrSnapshot, err)
	case err != nil:
		return info, nil, err
	}

	view := s.View()
	if view.Index() != info.Index {
		return info, nil, fmt.Errorf("%w: its header has index %d, but its state has index %d", ErrSnapshot, info.Index, view.Index())
	}
	info.Nodes, info.Bytes = view.Counts()
	return info, s, nil
}

// chunkReader reads the data in the length-prefixed chunks of a backup file, and verifies the
// checksum after the last chunk.
type chunkReader struct {
	from *bufio.Reader
	sum  hash.Hash
	left uint32 // unread bytes in the current chunk
	err  error  // sticky error, returned by all further reads
}

// take reads exactly len(b) bytes and adds them to the checksum.
func (c *chunkReader) take(b []byte) error {
	if _, err := io.ReadFull(c.from, b); err == io.EOF || err == io.ErrUnexpectedEOF {
		return fmt.Errorf("%w: it is truncated", ErrSnapshot)
	} else if err != nil {
		return err
	}
	c.sum.Write(b)
	return nil
}

func (c *chunkReader) header() (info SnapshotInfo, err error) {
	var b [len(operatorMagic) + 8]byte
	if err := c.take(b[:len(operatorMagic)]); err != nil {
		return info, err
	}
	if string(b[:len(operatorMagic)]) != operatorMagic {
		return info, fmt.Errorf("%w: it is not a lockfs snapshot", ErrSnapshot)
	}
	if err := c.take(b[len(operatorMagic):]); err != nil {
		return info, err
	}

	if format := binary.LittleEndian.Uint32(b[len(operatorMagic):]); format != operatorFormat {
		return info, fmt.Errorf("the snapshot is of format %d and this program knows format %d only: "+
			"use the version of lockfs that wrote it, or a newer one", format, operatorFormat)
	}

	n := binary.LittleEndian.Uint32(b[len(operatorMagic)+4:])
	if n > maxOperatorHeader {
		return info, fmt.Errorf("%w: a header of %d bytes", ErrSnapshot, n)
	}
	header := make([]byte, n)
	if err := c.take(header); err != nil {
		return info, err
	}
	if err := json.Unmarshal(header, &info); err != nil {
		return info, fmt.Errorf("%w: its header: %w", ErrSnapshot, err)
	}
	return info, nil
}

func (c *chunkReader) Read(b []byte) (int, error) {
	if c.err == nil && c.left == 0 {
		c.err = c.next()
	}
	if c.err != nil {
		return 0, c.err
	}
	n := min(len(b), int(c.left))
	c.err = c.take(b[:n])
	if c.err != nil {
		return 0, c.err
	}
	c.left -= uint32(n)
	return n, nil
}

// next starts reading the next chunk. After the last chunk, it verifies the checksum and returns
// io.EOF.
func (c *chunkReader) next() error {
	var b [4]byte
	if err := c.take(b[:]); err != nil {
		return err
	}
	c.left = binary.LittleEndian.Uint32(b[:])
	if c.left > operatorChunk {
		return fmt.Errorf("%w: a chunk of %d bytes", ErrSnapshot, c.left)
	}
	if c.left > 0 {
		return nil
	}

	want := c.sum.Sum(nil)
	have := make([]byte, len(want))
	if err := c.take(have); err != nil {
		return err
	}
	if !bytes.Equal(have, want) {
		return fmt.Errorf("%w: its checksum does not match", ErrSnapshot)
	}
	if _, err := c.from.ReadByte(); err == nil {
		return fmt.Errorf("%w: it has trailing data", ErrSnapshot)
	} else if err != io.EOF {
		return err
	}
	return io.EOF
}
