package storage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"time"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
)

// castagnoli is the table for CRC-32C, which CPUs compute in hardware.
var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// entryCodec encodes a log entry as:
//
//	CRC-32C of the rest (u32)  total size (u32)  index  term  type  append time (ns)
//	len(extensions)  extensions  data
//
// The two u32 fields are little-endian, the other numbers are varints, and the data extends to the
// end. raft-wal itself checks only the last batch's CRC, when it opens the log. With this codec,
// every entry is checked each time it is read.
type entryCodec struct{}

// codecID identifies the entry encoding in each segment's header. If the encoding changes, it needs
// a new ID.
const codecID = wal.FirstExternalCodecID + 0x1f501

// entryHeader is the size of an encoded entry's checksum and size fields.
const entryHeader = 8

// entrySize returns the size field of the encoded entry at the start of b, without validating it.
func entrySize(b []byte) int64 { return int64(binary.LittleEndian.Uint32(b[4:])) }

var errEntryChecksum = errors.New("the entry's checksum does not match its data")

func (entryCodec) ID() uint64 { return codecID }

func (entryCodec) Encode(l *raft.Log, w io.Writer) error {
	var head [entryHeader + 5*binary.MaxVarintLen64]byte
	b := binary.AppendUvarint(head[:entryHeader], l.Index)
	b = binary.AppendUvarint(b, l.Term)
	b = binary.AppendUvarint(b, uint64(l.Type))
	b = binary.AppendVarint(b, unixNano(l.AppendedAt))
	b = binary.AppendUvarint(b, uint64(len(l.Extensions)))

	binary.LittleEndian.PutUint32(b[4:], uint32(len(b)+len(l.Extensions)+len(l.Data)))
	sum := crc32.Update(0, castagnoli, b[4:])
	sum = crc32.Update(sum, castagnoli, l.Extensions)
	sum = crc32.Update(sum, castagnoli, l.Data)
	binary.LittleEndian.PutUint32(b, sum)

	if buf, ok := w.(*bytes.Buffer); ok {
		buf.Grow(len(b) + len(l.Extensions) + len(l.Data))
	}
	for _, part := range [][]byte{b, l.Extensions, l.Data} {
		if _, err := w.Write(part); err != nil {
			return err
		}
	}
	return nil
}

// Decode verifies the CRC and decodes b into l. The result shares no memory with b.
func (entryCodec) Decode(b []byte, l *raft.Log) error {
	if len(b) < entryHeader || entrySize(b) != int64(len(b)) || crc32.Checksum(b[4:], castagnoli) != binary.LittleEndian.Uint32(b) {
		return errEntryChecksum
	}

	d := varints{b: b[entryHeader:]}
	index := d.next()
	term := d.next()
	kind := d.next()
	appended := d.nextSigned()
	ext := d.next()
	if d.bad || kind > 0xff || ext > uint64(len(d.b)) {
		return fmt.Errorf("an entry has a layout that this version does not know")
	}

	*l = raft.Log{Index: index, Term: term, Type: raft.LogType(kind), AppendedAt: fromUnixNano(appended)}
	l.Extensions = append([]byte(nil), d.b[:ext]...)
	l.Data = append([]byte(nil), d.b[ext:]...)
	return nil
}

// varints decodes a sequence of varints from a byte slice. A truncated or malformed varint sets its
// "bad" flag.
type varints struct {
	b   []byte
	bad bool
}

func (d *varints) next() uint64 {
	v, n := binary.Uvarint(d.b)
	return v * d.advance(n)
}

func (d *varints) nextSigned() int64 {
	v, n := binary.Varint(d.b)
	return v * int64(d.advance(n))
}

// advance consumes a varint of n bytes, or records a decoding error if n is not positive. It
// returns 1 on success and 0 on failure, so that callers can zero an invalid value by multiplying
// it by the result.
func (d *varints) advance(n int) uint64 {
	if n <= 0 {
		d.bad = true
		return 0
	}
	d.b = d.b[n:]
	return 1
}

func unixNano(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixNano()
}

func fromUnixNano(ns int64) time.Time {
	if ns == 0 {
		return time.Time{}
	}
	return time.Unix(0, ns)
}
