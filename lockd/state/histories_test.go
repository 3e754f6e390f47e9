package state

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc64"
	"math/rand/v2"
	"slices"
	"testing"
)

// This file contains a fast variant of TestRandomHistories. It checks the invariants only at the
// end of a history, and derives its random choices from the fuzzer's input, so that coverage can
// guide it. go test runs the seeds; `make histories` runs the fuzzer and lists the statements that
// it did not reach.

func FuzzHistoriesAtLevel1(f *testing.F) { fuzzHistories(f, 1, 30) }
func FuzzHistoriesAtLevel2(f *testing.F) { fuzzHistories(f, 2, 30) }
func FuzzHistoriesAtLevel3(f *testing.F) { fuzzHistories(f, 3, 30) }
func FuzzHistoriesAtLevel4(f *testing.F) { fuzzHistories(f, 4, 30) }
func FuzzHistoriesAtLevel5(f *testing.F) { fuzzHistories(f, 5, 30) }
func FuzzHistoriesAtLevel6(f *testing.F) { fuzzHistories(f, 6, 300) }

// These constants bound the running time of one history, a log that the fuzzer generates. The
// fuzzer fails any input that takes 10 s. They limit the number of entries, the steps spent on
// commands, and the steps spent on deadlock searches.
const (
	maxHistoryEntries  = 300
	maxHistoryCommands = 4 * maxWorkSteps
	maxHistorySearches = 2 * maxSearch
)

func fuzzHistories(f *testing.F, level uint32, seeds int) {
	for seed := range seeds {
		f.Add(seededHistory(uint64(level)<<32 | uint64(seed)))
	}
	f.Fuzz(func(t *testing.T, history []byte) {
		if err := runHistory(level, history); err != nil {
			t.Fatal(err)
		}
	})
}

// seededHistory returns a pseudo-random fuzzer input for runHistory.
func seededHistory(seed uint64) (history []byte) {
	random := rand.New(rand.NewPCG(seed, 0))
	for range 120 {
		for range 8 {
			history = append(history, byte(random.IntN(entrySeparator)))
		}
		history = append(history, entrySeparator)
	}
	return history
}

// entrySeparator splits a fuzz input into parts, each of which generates one log entry. When the
// fuzzer mutates one part, most other entries therefore stay the same.
const entrySeparator = 0xff

var historyTable = crc64.MakeTable(crc64.ECMA)

// drawnFromBytes returns a draw function that consumes one byte of b per number. When b runs out,
// it continues with pseudo-random numbers seeded from b.
func drawnFromBytes(b []byte) func(int) int {
	random := rand.NewPCG(crc64.Checksum(b, historyTable), 0)
	return func(most int) int {
		if len(b) == 0 || most >= entrySeparator {
			return int(random.Uint64() % uint64(most+1))
		}
		n := int(b[0]) % (most + 1)
		b = b[1:]
		return n
	}
}

// runHistory generates log entries from a fuzz input and applies them, starting at the given format
// level. At a random point, it restores a replica from a snapshot. The replica applies the
// remaining entries too, and must produce the same changes and step counts.
func runHistory(level uint32, history []byte) error {
	entries := bytes.SplitN(history, []byte{entrySeparator}, maxHistoryEntries)
	g := &commandGenerator{draw: drawnFromBytes(entries[0]), state: New()}
	s, replica := g.state, (*State)(nil)
	s.cur.level, g.lastLevel, g.hasCrowds = level, pick(g, level, level, NewestLevel), g.oneIn(3)
	s.stepsPerEntry, s.queueLimit = pick(g, maxWorkSteps, 20*stepChange, stepChange), pick(g, maxQueuedSearches, 8, 1)
	copiesAt := uint64(g.draw(2 * len(entries)))

	var changes, again []Change
	commandSteps, searchSteps := 0, 0
	for index := uint64(1); index < uint64(len(entries)) && commandSteps < maxHistoryCommands && searchSteps < maxHistorySearches; index++ {
		g.draw = drawnFromBytes(entries[index])
		commands := g.drawEntry(index)
		entry := EncodeEntry(commands)
		var err error
		if changes, err = s.AppendApplied(changes[:0], index, entry); err != nil {
			return fmt.Errorf("%w\n%.2000v\n%s", err, fmt.Sprint(commands), stackOf(err))
		}
		commandSteps += s.commandSteps
		if searchSteps += maxSteps - s.searchSteps; replica != nil {
			if again, err = replica.AppendApplied(again[:0], index, entry); err != nil {
				return err
			}
			if !slices.Equal(changes, again) || s.spentSteps() != replica.spentSteps() {
				return fmt.Errorf("entry %d has another effect after the snapshot of entry %d: %.2000v\nsteps %v and %v\n%.2000v\n%.2000v",
					index, copiesAt, fmt.Sprint(commands), s.spentSteps(), replica.spentSteps(), fmt.Sprint(changes), fmt.Sprint(again))
			}
		}
		if g.noteEnded(); g.oneIn(2) {
			s.View()
		}
		if index == copiesAt {
			if replica, err = copyBySnapshot(s); err != nil {
				return err
			}
		}
	}

	if replica != nil && replica.View().Digest() != s.View().Digest() {
		return fmt.Errorf("the state differs after the snapshot of entry %d", copiesAt)
	}
	if err := s.Check(); err != nil {
		return err
	}
	s.ResetForRestore()
	return s.Check()
}

// stackOf returns the stack of a Crash, and nil for any other error.
func stackOf(err error) []byte {
	if crash, ok := errors.AsType[*Crash](err); ok {
		return crash.Stack
	}
	return nil
}

// copyBySnapshot copies a state by writing a snapshot of it and reading that snapshot back.
func copyBySnapshot(s *State) (*State, error) {
	var b bytes.Buffer
	if _, err := s.View().WriteTo(&b); err != nil {
		return nil, err
	}
	replica, err := ReadSnapshot(&b)
	if err != nil {
		return nil, err
	}
	replica.stepsPerEntry, replica.queueLimit = s.stepsPerEntry, s.queueLimit
	return replica, nil
}

// spentSteps returns the steps that the last entry spent on commands, deferred work and deadlock
// searches.
func (s *State) spentSteps() [3]int {
	return [3]int{s.commandSteps, s.stepsPerEntry - s.workSteps, maxSteps - s.searchSteps}
}
