// Package statetest provides the state that tests outside package state start from.
//
// The Go API of this package has no compatibility promise.
package statetest

import (
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// New returns the state of a new cluster, which has the newest format level. It has applied one
// entry, which raised the level. In contrast, state.New has the first level, because stored logs
// are replayed from there.
func New() *state.State {
	s := state.New()
	if _, err := s.Apply(1, state.EncodeEntry([]*statepb.Command{RaiseLevel(state.NewestLevel)})); err != nil {
		panic(err)
	}
	return s
}

// RaiseLevel returns the command that raises the format level.
func RaiseLevel(level uint32) *statepb.Command {
	return &statepb.Command{Op: &statepb.Command_RaiseLevel{RaiseLevel: &statepb.RaiseLevel{Level: level}}}
}
