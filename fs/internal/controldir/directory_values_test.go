package controldir

import (
	"errors"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

func (r *rig) setValue(ino uint64, value string) {
	r.t.Helper()
	op := &statepb.Commit{Ino: ino, Posix: true, BaseGeneration: r.host.View().Node(ino).Generation, Change: &statepb.Commit_Whole{Whole: []byte(value)}}
	if _, err := r.host.Commit(callOf(0), nil, op); err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) valuesOf(dir uint64, uid uint32) (string, error) {
	text, err := r.plain.DirectoryValues(callOf(uid), dir, permission.NewUser(uid, uid, nil), false)
	return string(text), err
}

func TestValuesListsOnlyReadableFilesWithAValue(t *testing.T) {
	r := newRig(t)
	r.setValue(r.makeFile("b"), "two")
	r.setValue(r.makeFile("a"), "one")
	r.setValue(r.makeNode(state.Root, "secret", 0o600, false), "hidden")
	r.setValue(r.makeNode(r.makeNode(state.Root, "sub", 0o755, true), "inner", 0o644, false), "below")
	r.makeFile("unwritten")
	emptied := r.makeFile("emptied")
	r.setValue(emptied, "former")
	r.setValue(emptied, "")

	const want = "directory values=2\nvalue name=a generation=1 valid=1 data=one\nvalue name=b generation=1 valid=1 data=two\n"
	if got, err := r.valuesOf(state.Root, 1000); got != want || err != nil {
		t.Errorf("the text is %q, %v; want %q", got, err, want)
	}
}

func TestNoNameOrValueCanForgeALineOrAField(t *testing.T) {
	r := newRig(t)
	const name = "a token=1\nvalue name=b"
	value := " token=2\nvalue name=c data=\\012\u2028"
	for b := range 256 {
		value += string([]byte{byte(b)})
	}
	r.setValue(r.makeFile(name), value)

	text, err := r.valuesOf(state.Root, 0)
	lines := strings.Split(text, "\n")
	if err != nil || len(lines) != 3 || len(strings.Fields(lines[1])) != 5 {
		t.Fatalf("the text is %q, %v; want one value with four fields", text, err)
	}
	if gotName, gotValue := ioc.Field(lines[1], "name"), ioc.Field(lines[1], "data"); gotName != name || gotValue != value {
		t.Errorf("the line has the name %q and the value %q, want %q and %q", gotName, gotValue, name, value)
	}
}

func TestValuesAboveTheSizeLimitAreRefused(t *testing.T) {
	const valueSize = 256 << 10
	for name, test := range map[string]struct {
		filler      string
		mostThatFit int
	}{
		"plain":   {"x", maxValuesText/valueSize - 1},
		"escaped": {" ", maxValuesText/(4*valueSize) - 1},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			value := strings.Repeat(test.filler, valueSize)
			for i := range test.mostThatFit {
				r.setValue(r.makeFile(strconv.Itoa(i)), value)
			}
			r.setValue(r.makeNode(state.Root, "only-for-root", 0o600, false), value)

			if _, err := r.valuesOf(state.Root, 1000); err != nil {
				t.Errorf("just below the limit: %v", err)
			}
			if _, err := r.valuesOf(state.Root, 0); !errors.Is(err, syscall.EFBIG) {
				t.Errorf("just above the limit: %v, want EFBIG", err)
			}
			if charged := r.host.Memory().Total(); charged != 0 {
				t.Errorf("%d bytes are still charged", charged)
			}
		})
	}
}
