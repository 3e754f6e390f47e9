package compatibility

import (
	"slices"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/released"
)

// An intendedDifference is a wrong result of the last release, which this build corrects. Nothing
// else belongs in the list: if a program that worked gives another result, fix lockfs.
type intendedDifference struct {
	name   string
	mounts []mount
	// steps describes the programs that may differ, once they have been shrunk; see
	// program.hasInOrder. Keep it narrow, because it hides any other difference in them too.
	steps []traits
	// sparesGNU is set if GNU's tools never show the difference.
	sparesGNU bool

	// The example follows the prologue. What this build prints for it starts with want.
	example, want string
}

// intendedDifferences applies to release 0.13. Empty it when you record the next one.
var intendedDifferences = []intendedDifference{
	{
		name:    "a killed helper discards nothing",
		mounts:  lockMounts,
		steps:   []traits{replacesByGroup | keepsTruncation, isKilled},
		example: `{ echo new; sh -c 'kill $$'; } >f; cat f`,
		want:    "new",
	},
	{
		name:    "a short read after a line stays on its version",
		mounts:  lockMounts,
		steps:   []traits{readsOn | readsFromStart, replaces, readsField},
		example: `read -r line <&3; echo something else >f; dd bs=3 count=1 status=none <&3`,
		want:    "two",
	},
	{
		name:      "sendfile cannot read under NL next to a writer",
		mounts:    lockMounts,
		steps:     []traits{replaces | appends, usesAlias},
		sparesGNU: true,
		example:   `exec 9<>f; (exec 9>&-; busybox cat f@nl) || echo refused`,
		want:      "refused",
	},
}

var lockMounts = []mount{{view: "lock"}, {view: "lock", isLinearizable: true}}

func (d intendedDifference) explains(s setting, p program) bool {
	if d.sparesGNU && s.tools.name == gnuTools().name {
		return false
	}
	return slices.Contains(d.mounts, s.mount) && p.hasInOrder(d.steps...)
}

// TestIntendedDifferences pins the corrected results, which the generated programs cannot do. It
// also keeps the list free of entries that excuse nothing.
func TestIntendedDifferences(t *testing.T) {
	harness.NeedMounts(t)
	fixture.NeedPrograms(t, "busybox", "perl", "getfattr", "inotifywait")
	for _, d := range intendedDifferences {
		t.Run(d.name, func(t *testing.T) {
			current, last := startPlace(t, ""), startPlace(t, released.Last.BuildProgram(t))
			script := prologue + "\n" + d.example
			for _, m := range d.mounts {
				s := setting{m, gnuTools(), allEvents}
				got := current.run(t, s, script, failAfter)
				if !strings.HasPrefix(got, d.want) {
					t.Errorf("on a %s mount,\n%s\nprints\n%s\nbut should start with\n%s", m, script, got, d.want)
				}
				if last.run(t, s, script, failAfter) == got {
					t.Errorf("on a %s mount, %s gives the same result with %s", m, d.example, released.Last.Name)
				}
			}
		})
	}
}
