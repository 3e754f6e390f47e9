package state

import (
	"bytes"
	"encoding/gob"
	"os"
	"os/exec"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/released"
)

// releasedState is the state machine of the released version. It runs as a process of its own,
// because one program cannot contain two versions of package statepb.
type releasedState struct {
	in  *gob.Encoder
	out *gob.Decoder
}

// releasedRequest and releasedReply are the Request and Reply of testdata/released.
type releasedRequest struct {
	Index    uint64
	Entry    []byte
	Snapshot []byte
	Save     bool
}

type releasedReply struct {
	Refused  string
	Digest   [32]byte
	Snapshot []byte
}

// startReleased builds and starts the state machine of the released version.
func startReleased(t *testing.T, v released.Version) *releasedState {
	t.Helper()
	cmd := exec.Command(v.BuildMain(t, "testdata/released/main.go", "testdata/released/names_"+v.Name+".go"))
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

func (r *releasedState) send(t rapid.TB, q releasedRequest) releasedReply {
	var a releasedReply
	if err := r.in.Encode(q); err != nil {
		t.Fatal(err)
	}
	if err := r.out.Decode(&a); err != nil {
		t.Fatal(err)
	}
	return a
}

// apply applies an entry to a state and to the state of the released version. Both versions must
// accept it or both must refuse it, and the digests must be equal afterwards. With swap, each
// version then continues from the snapshot of the other one. It returns the state, and whether the
// entry was refused.
func (r *releasedState) apply(t rapid.TB, s *State, index uint64, entry []byte, swap bool) (*State, bool) {
	_, err := s.Apply(index, entry)
	a := r.send(t, releasedRequest{Index: index, Entry: entry, Save: swap})
	if (err != nil) != (a.Refused != "") {
		t.Fatalf("entry %d: this version says %v, the released one %q", index, err, a.Refused)
	}
	if s.View().Digest() != a.Digest {
		t.Fatalf("entry %d leads to another state than with the released version", index)
	}
	if !swap {
		return s, err != nil
	}
	var b bytes.Buffer
	if _, err := s.View().WriteTo(&b); err != nil {
		t.Fatal(err)
	}
	s, readErr := ReadSnapshot(bytes.NewReader(a.Snapshot))
	if readErr != nil {
		t.Fatalf("entry %d: this version does not read the snapshot of the released one: %v", index, readErr)
	}
	if a := r.send(t, releasedRequest{Snapshot: b.Bytes()}); a.Refused != "" || a.Digest != s.View().Digest() {
		t.Fatalf("entry %d: the released version does not read the snapshot of this one, or reads another state: %s", index, a.Refused)
	}
	return s, err != nil
}

// damage changes an entry, so that it may be invalid or have another meaning.
func (g *commandGenerator) damage(entry []byte) []byte {
	b := bytes.Clone(entry)
	switch g.number("damage", 3) {
	case 0:
		return b[:g.number("cut", len(b))]
	case 1:
		b[g.number("at", len(b)-1)] = byte(g.number("byte", 255))
		return b
	}
	return append(b, byte(g.number("field", 255)), byte(g.number("byte", 255)))
}

// TestReleasedVersionComesToSameDigests applies the same logs with this version and with each
// released one: the seed history and random ones. Hosts of both versions may be in one cluster,
// which would not notice if their states differed.
func TestReleasedVersionComesToSameDigests(t *testing.T) {
	for _, v := range released.All {
		t.Run(v.Name, func(t *testing.T) { compareWithReleased(t, v) })
	}
}

// compareWithReleased compares with one version. The random logs rise through the format levels
// that it reads.
func compareWithReleased(t *testing.T, v released.Version) {
	released := startReleased(t, v)
	s := New()
	for i, entry := range seedEntries() {
		s, _ = released.apply(t, s, uint64(i+1), entry, true)
	}
	drawn := map[protoreflect.Name]int{}
	refused := 0
	rapid.Check(t, func(t *rapid.T) {
		released.send(t, releasedRequest{})
		g := &commandGenerator{t: t, state: New()}
		for index := uint64(1); index <= 100; index++ {
			cmds := g.drawEntry(index)
			raises := g.state.Level() < v.Level && g.number("raise", 20) == 0
			if raises {
				cmds = append(cmds, newCommand(&statepb.RaiseLevel{Level: g.state.Level() + 1}))
			}
			for _, c := range cmds {
				drawn[c.ProtoReflect().WhichOneof(operationField).Name()]++
			}
			entry := EncodeEntry(cmds)
			// the present version rightly accepts a higher level
			if !raises && g.number("damaged", 30) == 0 {
				entry = g.damage(entry)
			}
			t.Logf("entry %d: %v", index, cmds)
			var isRefused bool
			if g.state, isRefused = released.apply(t, g.state, index, entry, g.chance("swap")); isRefused {
				refused++
			}
		}
	})
	for i := range operationField.Fields().Len() {
		op := operationField.Fields().Get(i)
		if drawn[op.Name()] == 0 && isKnownTo(v, op) && !t.Failed() {
			t.Errorf("the random logs have no %s", op.Name())
		}
	}
	t.Logf("%d entries refused; commands: %v", refused, drawn)
}

// isKnownTo reports whether a released version has a kind of command.
func isKnownTo(v released.Version, op protoreflect.FieldDescriptor) bool {
	c := &statepb.Command{}
	c.ProtoReflect().Mutable(op)
	if c.GetRaiseLevel() != nil {
		return v.Level > FirstLevel
	}
	return levelOf(c) <= v.Level
}
