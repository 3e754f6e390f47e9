// Command released runs the state machine of a released version, for the test that compares the
// present version with it. It is built with that version's package state, never with the present
// one. It answers requests on its standard input.
package main

import (
	"bytes"
	"encoding/gob"
	"errors"
	"io"
	"log"
	"os"

	"github.com/lockfs/lockfs/lockd/state"
)

// Request asks for one of three things: to apply Entry, if Index is not 0; otherwise to continue
// from Snapshot or, without one, from the state before the first entry.
type Request struct {
	Index    uint64
	Entry    []byte
	Snapshot []byte
	Save     bool // the reply must have a snapshot
	Budget   int  // the steps that Entry may spend
}

// Reply describes the state after a request.
type Reply struct {
	Refused  string // the error, if the entry or snapshot was refused
	Crashed  bool   // the entry has caused a panic; nothing else is set
	Digest   [32]byte
	Steps    [3]int // that the entry has spent
	Snapshot []byte
}

func apply(s *state.State, q Request, r *Reply) error {
	defer func() { r.Crashed = recover() != nil }()
	s.SetStepsPerEntry(q.Budget)
	defer func() { r.Steps = s.SpentSteps() }() // see exportSpentSteps in released_test.go
	_, err := s.Apply(q.Index, q.Entry)
	return err
}

func main() {
	in, out := gob.NewDecoder(os.Stdin), gob.NewEncoder(os.Stdout)
	s := state.New()
	for {
		var q Request
		switch err := in.Decode(&q); {
		case errors.Is(err, io.EOF):
			return
		case err != nil:
			log.Fatal(err)
		}
		var r Reply
		var err error
		switch {
		case q.Index != 0:
			if err = apply(s, q, &r); r.Crashed {
				s = nil
			}
		case q.Snapshot != nil:
			s, err = state.ReadSnapshot(bytes.NewReader(q.Snapshot))
		default:
			s = state.New()
		}
		if err != nil {
			r.Refused = err.Error()
		}
		if s != nil {
			r.Digest = s.View().Digest()
		}
		if s != nil && q.Save {
			var b bytes.Buffer
			if _, err := s.View().WriteTo(&b); err != nil {
				log.Fatal(err)
			}
			r.Snapshot = b.Bytes()
		}
		if err := out.Encode(r); err != nil {
			log.Fatal(err)
		}
	}
}
