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
	mounts   []mount
	// steps describes the programs that may differ, once they have been shrunk; see
	// program.hasInOrder. Their result must be exactly that of a recent release that is not listed.
	// If both are listed, keep steps narrow, because it then hides any other difference too.
	steps []traits
	// sparesGNU is set if GNU's tools never show the difference.
	sparesGNU bool

	// The example follows the prologue. What this build prints for it starts with want.
	example, want string
}

var (
	only08  = []released.Version{released.V08}
	only09  = []released.Version{released.V09}
	only010 = []released.Version{released.V010}
	upTo09  = []released.Version{released.V08, released.V09}

	plainLockView        = []mount{{view: "lock"}}
	linearizableLockView = []mount{{view: "lock", isLinearizable: true}}
	lockViews            = slices.Concat(plainLockView, linearizableLockView)
	posixViews           = []mount{{view: "posix"}, {view: "posix", isLinearizable: true}}
)

// hasUncommittedSize are the steps during or after which 0.8 showed readers a writer's size.
const hasUncommittedSize = replacesByGroup | appendsByGroup | keepsTruncation | isKilled

var intendedDifferences = []intendedDifference{
	{
		name: "a reader finishes its version of a value that is replaced", releases: only08,
		mounts: lockViews, steps: []traits{replaces, readsOn},
		example: `while read -r line; do echo "$line"; echo replacement >f; done <f`,
		want:    "one\ntwo\nthree\n",
	},
	{
		name: "a > whose writer was killed refuses further writes", releases: only08,
		mounts: lockViews, steps: []traits{replacesByGroup, isKilled},
		example: `{ echo a; sh -c 'echo b; kill $$'; echo c; } >f || echo refused`,
		want:    "refused\n",
	},
	{
		name: "the lock view refuses to create NAME@EX", releases: only08,
		mounts: lockViews, steps: []traits{namesLikeAlias},
		example: `flock -n f@EX echo ran without the lock || echo refused`,
		want:    "refused\n",
	},
	{
		name: "a reader gets the size of the committed value, not of the writer's", releases: only08,
		mounts: lockViews, steps: []traits{hasUncommittedSize, usesSize},
		example: `{ stat -c %s f; } 5>f`,
		want:    "14\n",
	},
	{
		name: "a cat that uses sendfile(2) copies the whole committed value", releases: only08, sparesGNU: true,
		mounts: lockViews, steps: []traits{hasUncommittedSize, copiesToOutput},
		example: `{ busybox cat f; } 5>f`,
		want:    "one\ntwo\nthree\n",
	},
	{
		name: "the posix view refuses to create NAME@pw,held, which would swallow later writes", releases: only08,
		mounts: posixViews, steps: []traits{namesWithOption},
		example: `echo lost >f@pw,held || echo refused`,
		want:    "refused\n",
	},
	{
		name: "inotify reports that a killed writer has left the value invalid", releases: only08,
		mounts: lockViews, steps: []traits{isKilled},
		example: `rm g; true >f; sh -c 'exec >f; echo lost; kill $$' || exit`,
		want:    "the script exits with 143\n==> f <==\n# file: f\nuser.lockfs.valid=\"0\"\ninotify events:\nf ATTRIB\n",
	},

	{
		name: "cat copies the old value into the new one", releases: only09,
		mounts: lockViews, steps: []traits{replacesByGroup, copiesToOutput},
		example: `{ cat f; echo four; } >f; cat f`,
		want:    "one\ntwo\nthree\nfour\n",
	},
	{
		name: "a read by offset gets the latest value", releases: only09,
		mounts: lockViews, steps: []traits{replaces, readsField},
		example: `read -r line <&3; echo ONE >f; perl -e 'sysseek STDIN, 1, 0; sysread STDIN, $_, 2; print' <&3`,
		want:    "NE",
	},
	{
		name: "a reader sees what is appended", releases: upTo09,
		mounts: lockViews, steps: []traits{appends, readsOn},
		example: `dd bs=99 count=1 <&3 >/dev/null; echo four >>f; cat <&3`,
		want:    "four\n",
	},
	{
		name: "a reader at EOF gets no tail of another value", releases: only09,
		mounts: plainLockView, steps: []traits{readsOn | readsField | readsFromStart, replaces, readsOn},
		example: `cat <&3 >/dev/null; echo a value that is longer >f; cat <&3; echo end`,
		want:    "end\n",
	},
	{
		name: "a cat that uses sendfile(2) continues with its reader's version", releases: only09, sparesGNU: true,
		mounts: lockViews, steps: []traits{readsOn | readsField | readsFromStart, replaces, readsOn},
		example: `dd bs=3 count=1 <&3; echo bravo >f; busybox cat <&3`,
		want:    "one\ntwo\nthree\n",
	},
	{
		name: "a log loses only the lines of a command that is killed", releases: upTo09,
		mounts: lockViews, steps: []traits{appendsByGroup, isKilled},
		example: `{ echo a; sh -c 'echo b; kill $$'; echo c; } >>g; cat g`,
		want:    "uno\ndos\na\nc\n",
	},
	{
		name: "the posix view accepts NAME@EX", releases: only09,
		mounts: posixViews, steps: []traits{namesLikeAlias},
		example: `touch f@PR && echo created`,
		want:    "created\n",
	},

	{
		name: "a loop finishes its version on a linearizable mount too", releases: only010,
		mounts: linearizableLockView, steps: []traits{readsOn, replaces, readsOn},
		example: `while read -r line; do echo "$line"; echo replacement >f; done <f`,
		want:    "one\ntwo\nthree\n",
	},
	{
		// 0.10 leaves the version at head's seek, and 0.9 at cat's sendfile(2).
		name: "a cat that uses sendfile(2) continues after a seek to a line", releases: slices.Concat(only09, only010), sparesGNU: true,
		mounts: linearizableLockView, steps: []traits{readsOn, replaces, copiesToOutput},
		example: `dd bs=4 count=1 <&3; echo replacement >f; busybox head -n 1 <&3; busybox cat <&3`,
		want:    "one\ntwo\nthree\n",
	},
}

func (d intendedDifference) explains(release released.Version, s setting, p program) bool {
	if d.sparesGNU && s.tools.name == gnuTools().name {
		return false
	}
	return slices.Contains(d.releases, release) && slices.Contains(d.mounts, s.mount) && p.hasInOrder(d.steps...)
}

// TestIntendedDifferences pins the corrected results, which the generated programs cannot do. It
// also keeps the list free of entries that excuse nothing.
func TestIntendedDifferences(t *testing.T) {
	harness.NeedMounts(t)
	fixture.NeedPrograms(t, "busybox", "perl", "getfattr", "inotifywait")
	current := startPlace(t, "")
	earlier := startReleases(t)

	for _, d := range intendedDifferences {
		t.Run(d.name, func(t *testing.T) {
			script := prologue + "\n" + d.example
			for _, m := range d.mounts {
				s := setting{m, gnuTools(), allEvents}
				got := current.run(t, s, script, failAfter)
				if !strings.HasPrefix(got, d.want) {
					t.Errorf("on a %s mount,\n%s\nprints\n%s\nbut should start with\n%s", m, script, got, d.want)
				}
				for _, v := range d.releases {
					if earlier[v] != nil && earlier[v].run(t, s, script, failAfter) == got {
						t.Errorf("on a %s mount, %s gives the same result with %s", m, d.example, v.Name)
					}
				}
			}
		})
	}
}
