package compatibility

import (
	"slices"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/released"
)

// An intendedDifference is a wrong result of a release, which this build corrects. Nothing else
// belongs in the list: if a program that worked gives another result, fix lockfs.
type intendedDifference struct {
	name     string
	releases []released.Version
	view     string
	// steps describes the programs that may differ, once they have been shrunk; see
	// program.hasInOrder. Keep it narrow, because it hides any other difference in such a program.
	steps []traits
	// sparesGNU is set if GNU's tools never show the difference.
	sparesGNU bool

	// The example follows the prologue. What this build prints for it starts with want.
	example, want string
}

var (
	only08 = []released.Version{released.V08}
	only09 = []released.Version{released.V09}
	both   = comparedReleases
)

// hasUncommittedSize are the steps during or after which 0.8 showed readers a writer's size.
const hasUncommittedSize = replacesByGroup | appendsByGroup | keepsTruncation | isKilled

var intendedDifferences = []intendedDifference{
	{
		name: "a reader finishes its version of a value that is replaced", releases: only08,
		view: "lock", steps: []traits{replaces, readsOn},
		example: `while read -r line; do echo "$line"; echo replacement >f; done <f`,
		want:    "one\ntwo\nthree\n",
	},
	{
		name: "a > whose writer was killed refuses further writes", releases: only08,
		view: "lock", steps: []traits{replacesByGroup, isKilled},
		example: `{ echo a; sh -c 'echo b; kill $$'; echo c; } >f || echo refused`,
		want:    "refused\n",
	},
	{
		name: "the lock view refuses to create NAME@EX", releases: only08,
		view: "lock", steps: []traits{namesLikeAlias},
		example: `flock -n f@EX echo ran without the lock || echo refused`,
		want:    "refused\n",
	},
	{
		name: "a reader gets the size of the committed value, not of the writer's", releases: only08,
		view: "lock", steps: []traits{hasUncommittedSize, usesSize},
		example: `{ stat -c %s f; } 5>f`,
		want:    "14\n",
	},
	{
		name: "a cat that uses sendfile(2) copies the whole committed value", releases: only08, sparesGNU: true,
		view: "lock", steps: []traits{hasUncommittedSize, copiesToOutput},
		example: `{ busybox cat f; } 5>f`,
		want:    "one\ntwo\nthree\n",
	},
	{
		name: "the posix view refuses to create NAME@pw,held, which would swallow later writes", releases: only08,
		view: "posix", steps: []traits{namesWithOption},
		example: `echo lost >f@pw,held || echo refused`,
		want:    "refused\n",
	},

	{
		name: "cat copies the old value into the new one", releases: only09,
		view: "lock", steps: []traits{replacesByGroup, copiesToOutput},
		example: `{ cat f; echo four; } >f; cat f`,
		want:    "one\ntwo\nthree\nfour\n",
	},
	{
		name: "a read by offset gets the latest value", releases: only09,
		view: "lock", steps: []traits{replaces, readsField},
		example: `read -r line <&3; echo ONE >f; perl -e 'sysseek STDIN, 1, 0; sysread STDIN, $_, 2; print' <&3`,
		want:    "NE",
	},
	{
		name: "a reader sees what is appended", releases: both,
		view: "lock", steps: []traits{appends, readsOn},
		example: `dd bs=99 count=1 <&3 >/dev/null; echo four >>f; cat <&3`,
		want:    "four\n",
	},
	{
		name: "a reader at EOF gets no tail of another value", releases: only09,
		view: "lock", steps: []traits{readsOn | readsField | readsFromStart, replaces, readsOn},
		example: `cat <&3 >/dev/null; echo a value that is longer >f; cat <&3; echo end`,
		want:    "end\n",
	},
	{
		name: "a log loses only the lines of a command that is killed", releases: both,
		view: "lock", steps: []traits{appendsByGroup, isKilled},
		example: `{ echo a; sh -c 'echo b; kill $$'; echo c; } >>g; cat g`,
		want:    "uno\ndos\na\nc\n",
	},
	{
		name: "the posix view accepts NAME@EX", releases: only09,
		view: "posix", steps: []traits{namesLikeAlias},
		example: `touch f@PR && echo created`,
		want:    "created\n",
	},
}

func (d intendedDifference) explains(release released.Version, s setting, p program) bool {
	if d.sparesGNU && s.tools.name == gnuTools().name {
		return false
	}
	return slices.Contains(d.releases, release) && s.view == d.view && p.hasInOrder(d.steps...)
}

// TestIntendedDifferences pins the corrected results, which the generated programs cannot do. It
// also keeps the list free of entries that excuse nothing.
func TestIntendedDifferences(t *testing.T) {
	harness.NeedMounts(t)
	fixture.NeedPrograms(t, "busybox", "perl", "getfattr")
	current := startPlace(t, "")
	earlier := map[released.Version]place{}
	for _, v := range comparedReleases {
		earlier[v] = startPlace(t, v.BuildProgram(t))
	}

	for _, d := range intendedDifferences {
		t.Run(d.name, func(t *testing.T) {
			s, script := setting{d.view, gnuTools()}, prologue+"\n"+d.example
			got := current.run(t, s, script, failAfter)
			if !strings.HasPrefix(got, d.want) {
				t.Errorf("%s\nprints\n%s\nbut should start with\n%s", script, got, d.want)
			}
			for _, v := range d.releases {
				if earlier[v].run(t, s, script, failAfter) == got {
					t.Errorf("%s gives the same result with %s", d.example, v.Name)
				}
			}
		})
	}
}
