package raftadapter

import (
	"encoding/binary"
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/raft"
)

// This file defines the message format of wire.Appends connections. All numbers are big-endian.
//
//	message   remaining length (u32)  wants a response (u8)  raft protocol version (u8)
//	          leader's ID  leader's address
//	          term  previous index  previous term  commit index (u64 each)  entry …
//	entry     term (u64)  type (u8)  append time (u64, ns)  extensions  data
//	response  success (u8)  term (u64)  last log index (u64)
//
// ID, address, extensions and data are prefixed with their length (u32). Changing the layout
// requires a new wire.Purpose.

const (
	maxAppendMessage   = MaxEntry + MessageBytes // see splitMessage
	appendResponseSize = 17
)

// appendMessage is an AppendEntries request as it is sent over a pipeline.
type appendMessage struct {
	*raft.AppendEntriesRequest
	wantsResponse bool
}

// encode appends the message to b.
func (m appendMessage) encode(b []byte) []byte {
	start := len(b)
	b = append(b, 0, 0, 0, 0, encodeBool(m.wantsResponse), byte(m.ProtocolVersion))
	b = appendBytes(appendBytes(b, m.ID), m.Addr)
	for _, n := range [...]uint64{m.Term, m.PrevLogEntry, m.PrevLogTerm, m.LeaderCommitIndex} {
		b = binary.BigEndian.AppendUint64(b, n)
	}

	for _, l := range m.Entries {
		appendedAt := int64(0)
		if !l.AppendedAt.IsZero() {
			appendedAt = l.AppendedAt.UnixNano()
		}
		b = append(binary.BigEndian.AppendUint64(b, l.Term), byte(l.Type))
		b = binary.BigEndian.AppendUint64(b, uint64(appendedAt))
		b = appendBytes(appendBytes(b, l.Extensions), l.Data)
	}

	binary.BigEndian.PutUint32(b[start:], uint32(len(b)-start-4))
	return b
}

// readAppendMessage reads the next message. It checks only the framing; validateEntries checks the
// contents.
func readAppendMessage(r io.Reader) (appendMessage, error) {
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return appendMessage{}, err
	}
	size := binary.BigEndian.Uint32(head[:])
	if size > maxAppendMessage {
		return appendMessage{}, fmt.Errorf("%w: it has %d bytes", ErrMalformed, size)
	}

	f := fieldReader{rest: make([]byte, size)}
	if _, err := io.ReadFull(r, f.rest); err != nil {
		return appendMessage{}, err
	}

	m := appendMessage{new(raft.AppendEntriesRequest), f.number(1) != 0}
	m.ProtocolVersion = raft.ProtocolVersion(f.number(1))
	m.ID = f.bytes()
	m.Addr = f.bytes()
	m.Term = f.number(8)
	m.PrevLogEntry = f.number(8)
	m.PrevLogTerm = f.number(8)
	m.LeaderCommitIndex = f.number(8)
	for len(f.rest) > 0 && len(m.Entries) < MaxAppendEntries {
		l := &raft.Log{Index: m.PrevLogEntry + 1 + uint64(len(m.Entries)), Term: f.number(8), Type: raft.LogType(f.number(1))}
		if appendedAt := f.number(8); appendedAt != 0 {
			l.AppendedAt = time.Unix(0, int64(appendedAt))
		}
		l.Extensions = f.bytes()
		l.Data = f.bytes()
		m.Entries = append(m.Entries, l)
	}

	if f.isTruncated || len(f.rest) > 0 {
		return appendMessage{}, fmt.Errorf("%w: it does not end with its last entry", ErrMalformed)
	}
	return m, nil
}

// encodeAppendResponse appends the encoding of a to b.
func encodeAppendResponse(b []byte, a *raft.AppendEntriesResponse) []byte {
	b = append(b, encodeBool(a.Success))
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, a.Term), a.LastLog)
}

func decodeAppendResponse(b *[appendResponseSize]byte) raft.AppendEntriesResponse {
	f := fieldReader{rest: b[:]}
	return raft.AppendEntriesResponse{Success: f.number(1) == 1, Term: f.number(8), LastLog: f.number(8)}
}

func encodeBool(is bool) byte {
	if is {
		return 1
	}
	return 0
}

func appendBytes(b, field []byte) []byte {
	return append(binary.BigEndian.AppendUint32(b, uint32(len(field))), field...)
}

// fieldReader consumes fields from the front of a message. Reading past the end returns zero values
// and sets isTruncated.
type fieldReader struct {
	rest        []byte
	isTruncated bool
}

// number consumes a big-endian integer of size bytes.
func (f *fieldReader) number(size uint64) (n uint64) {
	for _, b := range f.take(size) {
		n = n<<8 | uint64(b)
	}
	return n
}

// bytes consumes a length-prefixed byte string. The result aliases the message's buffer.
func (f *fieldReader) bytes() []byte { return f.take(f.number(4)) }

func (f *fieldReader) take(size uint64) (field []byte) {
	if size > uint64(len(f.rest)) {
		f.rest, f.isTruncated = nil, true
	} else if size > 0 {
		field, f.rest = f.rest[:size:size], f.rest[size:]
	}
	return field
}
