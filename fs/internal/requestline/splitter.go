package requestline

import (
	"bytes"
	"syscall"
)

// maxHeadSize is how much of a refused line is kept. It fits the verb, the tag and the ID.
const maxHeadSize = 128

// A Splitter finds the lines in a series of writes, which may end anywhere. Its fields are exported
// because it is handed over in a reload.
type Splitter struct {
	Start   []byte        // what has arrived of the current line
	Refusal syscall.Errno // if not 0, Start has only the first fields of that line
}

// A Line is a complete line, without its newline.
type Line struct {
	Text    []byte        // valid until the next call of Splitter.Next
	Refusal syscall.Errno // if not 0, Text has only the first fields
}

// Next consumes data up to and including its first newline, and returns the rest. If there is no
// newline, it keeps the data for the next call, and isComplete is false.
//
// Before Next keeps anything, it asks admit whether the line may have that size. If admit returns an
// error, Next drops all but the line's first fields.
func (s *Splitter) Next(data []byte, admit func(size int) syscall.Errno) (_ Line, rest []byte, isComplete bool) {
	piece, rest, isComplete := bytes.Cut(data, []byte("\n"))
	if isComplete && len(s.Start) == 0 && s.Refusal == 0 {
		return Line{Text: piece}, rest, true
	}

	if s.Refusal == 0 {
		s.add(piece, admit)
	}
	if !isComplete {
		return Line{}, nil, false
	}
	line := Line{Text: s.Start, Refusal: s.Refusal}
	*s = Splitter{}
	return line, rest, true
}

func (s *Splitter) add(piece []byte, admit func(size int) syscall.Errno) {
	if size := len(s.Start) + len(piece); size > maxHeadSize {
		s.Refusal = admit(size)
	}
	if s.Refusal == 0 {
		s.Start = append(s.Start, piece...)
		return
	}

	// A field that was cut short must go, because it could be taken for another lock's tag.
	head := append(s.Start, piece[:min(len(piece), maxHeadSize)]...)[:maxHeadSize]
	s.Start = bytes.Clone(head[:max(0, bytes.LastIndexByte(head, ' '))])
}
