package socket

import (
	"errors"
	"io"
	"slices"
)

// A Part is one chunk of a long byte stream, such as a snapshot. A Part without data ends the
// stream.
type Part struct {
	Data   []byte
	Failed string // if set, the error that ended the stream early
}

// PartSize is the maximum number of bytes in a Part.
const PartSize = 256 << 10

// PartWriter is an io.Writer that sends its data as Parts. The caller must send the final, empty
// Part.
type PartWriter struct{ Conn *Conn }

func (w PartWriter) Write(p []byte) (int, error) {
	for part := range slices.Chunk(p, PartSize) {
		if err := w.Conn.Send(Part{Data: part}); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}

// PartReader is an io.Reader for the stream that a PartWriter sends.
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
