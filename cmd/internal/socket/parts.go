package socket

import (
	"errors"
	"io"
	"slices"
)

// A Part is a piece of a long stream of bytes, such as a snapshot. The last part has no data.
type Part struct {
	Data   []byte
	Failed string // why no more parts come
}

// PartSize is the most data that a Part has.
const PartSize = 256 << 10

// PartWriter sends what is written to it. The caller sends the last Part.
type PartWriter struct{ Conn *Conn }

func (w PartWriter) Write(p []byte) (int, error) {
	for part := range slices.Chunk(p, PartSize) {
		if err := w.Conn.Send(Part{Data: part}); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}

// PartReader reads what a PartWriter has sent.
type PartReader struct {
	Conn   *Conn
	rest   []byte
	isDone bool
}

func (r *PartReader) Read(p []byte) (int, error) {
	if len(r.rest) == 0 && !r.isDone {
		var part Part
		if err := r.Conn.Receive(&part); err != nil {
			return 0, err
		}
		if part.Failed != "" {
			return 0, errors.New(part.Failed)
		}
		r.rest, r.isDone = part.Data, len(part.Data) == 0
	}
	if r.isDone {
		return 0, io.EOF
	}
	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}
