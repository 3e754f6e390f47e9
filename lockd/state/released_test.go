package state

import (
	"bytes"
	"encoding/gob"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/released"
)

// releasedState is a client for the state machine of a released version. That state machine runs in
// a separate process, because one binary cannot contain two versions of package statepb.
type releasedState struct {
	in  *gob.Encoder
	out *gob.Decoder

	recorder logRecorder
}

// releasedRequest and releasedReply mirror Request and Reply in testdata/released.
type releasedRequest struct {
	Index    uint64
	Entry    []byte
	Snapshot []byte
	Save     bool
	Budget   int
}

type releasedReply struct {
	Refused  string
	Crashed  bool
	Digest   [32]byte
	Steps    [3]int
	Snapshot []byte
}

// exportSpentSteps makes the released version report the same counts as spentSteps.
var exportSpentSteps = released.Edit{File: "lockd/state/entry_steps.go", Old: "func (s *State) spend", New: `
	func (s *State) SpentSteps() [3]int { return [3]int{s.commandSteps, s.stepsPerEntry - s.workSteps, maxSteps - s.searchSteps} }
	func (s *State) spend`}

// startReleased builds and starts the state machine of the last release.
func startReleased(t *testing.T) *releasedState {
	t.Helper()
	cmd := exec.Command(released.Last.BuildMain(t, []string{"testdata/released/main.go"}, exportSpentSteps))
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		in.Close()
		if err := cmd.Wait(); err != nil {
			t.Errorf("the state machine of the released version: %v", err)
		}
	})
	return &releasedState{in: gob.NewEncoder(in), out: gob.NewDecoder(out)}
}

func (r *releasedState) send(t testing.TB, q releasedRequest) releasedReply {
	var a releasedReply
	if err := r.in.Encode(q); err != nil {
		t.Fatal(err)
	}
	if err := r.out.Decode(&a); err != nil {
		t.Fatal(err)
	}
	return a
}

// apply applies an entry to both s and the released version's state. They must agree on whether to
// accept it, spend the same steps, and have equal digests afterwards. If swap is set, each version
// then continues from the other's snapshot.
//
// It returns the resulting state, and whether the entry was refused. The state is nil if the entry
// crashed the released version, in which case the current version may produce any result.
func (r *releasedState) apply(t testing.TB, s *State, index uint64, entry []byte, swap bool) (*State, bool) {
	_, err := s.Apply(index, entry)
	a := r.send(t, releasedRequest{Index: index, Entry: entry, Save: swap, Budget: s.stepsPerEntry})
	switch {
	case stackOf(err) != nil:
		t.Fatalf("%v\n%s", err, stackOf(err))
	case a.Crashed:
		return nil, false
	case (err != nil) != (a.Refused != ""):
		t.Fatalf("entry %d: this version says %v, the released one %q", index, err, a.Refused)
	case err == nil && s.cur.BoundsEntryWork() && s.spentSteps() != a.Steps:
		t.Fatalf("entry %d spends the steps %v, and %v in the released version", index, s.spentSteps(), a.Steps)
	case s.View().Digest() != a.Digest:
		t.Fatalf("entry %d leads to a different state than in the released version", index)
	}
	r.recorder.add(recordedEntry{
		index: index, budget: s.stepsPerEntry, isRefused: a.Refused != "", steps: a.Steps,
		digest: a.Digest[:recordedDigestBytes], data: entry,
	})

	if !swap {
		return s, err != nil
	}
	var b bytes.Buffer
	if _, err := s.View().WriteTo(&b); err != nil {
		t.Fatal(err)
	}
	budget := s.stepsPerEntry
	s, readErr := ReadSnapshot(bytes.NewReader(a.Snapshot))
	if readErr != nil {
		t.Fatalf("entry %d: this version does not read the snapshot of the released one: %v", index, readErr)
	}
	if a := r.send(t, releasedRequest{Snapshot: b.Bytes()}); a.Refused != "" || a.Digest != s.View().Digest() {
		t.Fatalf("entry %d: the released version does not read the snapshot of this one, or reads another state: %s", index, a.Refused)
	}
	s.stepsPerEntry = budget
	return s, err != nil
}

// damage corrupts an entry, which may make it invalid or change its meaning.
func (g *commandGenerator) damage(entry []byte) []byte {
	b := bytes.Clone(entry)
	switch g.number(3) {
	case 0:
		return b[:g.number(len(b))]
	case 1:
		b[g.number(len(b)-1)] = byte(g.number(255))
		return b
	}
	return append(b, byte(g.number(255)), byte(g.number(255)))
}

// TestReleasedVersionComesToSameDigests checks that this version and the last release reach the
// same state from the same log, because hosts of both versions may be in one cluster. It uses the
// fixed log from seedEntries, and also random logs, which may raise the format level up to the
// newest one that the release supports.
func TestReleasedVersionComesToSameDigests(t *testing.T) {
	v := released.Last
	released := startReleased(t)
	s := New()
	for i, entry := range seedEntries() {
		s, _ = released.apply(t, s, uint64(i+1), entry, true)
	}

	drawn := map[protoreflect.Name]int{}
	var refused, outOfSteps, outOfSearchSteps int
	for seed := range uint64(*releasedSeeds) {
		released.send(t, releasedRequest{})
		g := &commandGenerator{draw: drawnFromBytes(fmt.Append(nil, seed)), state: New(), hasCrowds: true}
		g.state.stepsPerEntry = pick(g, maxWorkSteps, 20*stepChange, stepChange)
		firstLevel := pick(g, v.Level, v.Level, 1+g.small(int(v.Level-1)))
		g.lastLevel = v.Level
		for index, searchSteps := uint64(1), 0; index <= 100 && searchSteps < maxSearch && g.state != nil; index++ {
			cmds := g.drawEntry(index)
			if index == 1 && firstLevel > FirstLevel {
				cmds = append(cmds, newCommand(&statepb.RaiseLevel{Level: firstLevel}))
			}
			for _, c := range cmds {
				drawn[c.ProtoReflect().WhichOneof(operationField).Name()]++
			}
			entry := EncodeEntry(cmds)
			// Do not damage a RaiseLevel: the current version rightly accepts higher levels.
			if cmds[len(cmds)-1].GetRaiseLevel() == nil && g.oneIn(30) {
				entry = g.damage(entry)
			}
			s, isRefused := g.state, false
			if g.state, isRefused = released.apply(seededTest{t, seed}, s, index, entry, g.oneIn(8)); isRefused {
				refused++
			}
			steps := s.spentSteps()
			if searchSteps += steps[2]; steps[0] >= s.stepsPerEntry {
				outOfSteps++
			}
			if steps[2] >= maxSteps {
				outOfSearchSteps++
			}
		}
	}

	if min(outOfSteps, outOfSearchSteps) == 0 {
		t.Errorf("%d entries have used up the steps for commands, and %d those for searches; want some of each", outOfSteps, outOfSearchSteps)
	}
	for i := range operationField.Fields().Len() {
		op := operationField.Fields().Get(i)
		if drawn[op.Name()] == 0 && isKnownTo(v, op) && !t.Failed() {
			t.Errorf("the random logs have no %s", op.Name())
		}
	}
	if *shouldRecord {
		fixture.Must(t, os.WriteFile(recordedLogsPath(v.Level), released.recorder.text.Bytes(), 0o644))
	}
	t.Logf("%d entries refused, %d and %d out of steps; commands: %v", refused, outOfSteps, outOfSearchSteps, drawn)
}

var shouldRecord = flag.Bool("record", false, "write the logs to testdata/recorded")

var releasedSeeds = flag.Int("released-seeds", 40, "compare so many random logs with the last release")

// seededTest prefixes failure messages with the seed of the random log.
type seededTest struct {
	*testing.T
	seed uint64
}

func (t seededTest) Fatalf(format string, args ...any) {
	t.Helper()
	t.T.Fatalf("seed %d: %s", t.seed, fmt.Sprintf(format, args...))
}

// isKnownTo reports whether a released version supports an operation.
func isKnownTo(v released.Version, op protoreflect.FieldDescriptor) bool {
	c := &statepb.Command{}
	c.ProtoReflect().Mutable(op)
	return levelOf(c) <= v.Level
}
