package mount

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestShellToolsLoseNoEvents reads a backlog of events with programs that read a block, and then
// seek back to the end of its first line.
func TestShellToolsLoseNoEvents(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	for name, readLine := range map[string]string{
		"read": `{ read -r line; echo "$line"; }`,
		"head": "head -n 1",
		"grep": "grep -m 1 ^created",
	} {
		t.Run(name, func(t *testing.T) {
			s := d.Shell(t)
			s.MustRun("dir=" + name + "; mkdir $M/$dir; exec 8<$M/$dir@events 7<$M/$dir@events")
			// The backlog is larger than any single read.
			s.MustRun("for i in {1..400}; do mkdir $M/$dir/$i; done; grep -m 1 /400 <&7")
			want := s.MustRun("seq 400")
			r := s.Start("for i in {1..400}; do " + readLine + "; done <&8 | grep -o '/[0-9]* ' | tr -d '/ '").Wait()
			if r.Out != want {
				t.Errorf("names in the events = %q, want 1 to 400", r.Out)
			}
		})
	}
}

func TestStreamReturnsWholeLinesAfterASeek(t *testing.T) {
	t.Parallel()
	s := harness.Start(t, "lock").Shell(t)
	s.MustRun("mkdir $M/d; exec 8<$M/d@events 7<$M/d@events; mkdir $M/d/{a,b,c}; grep -m 1 path=/d/c <&7")
	// All three lines are equally long, so dd has room for one and a half.
	s.MustRun("read -r -u 8 first; dd bs=$((${#first} * 3 / 2)) count=1 status=none <&8 >$T/got")
	s.MustRun(`echo "${first/d\/a/d/b}" | diff - $T/got`)
}

func TestStreamIsConsumedByReadsAtOneOffset(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	a := actor.Start(t, d.LockMount)
	a.MustReturn("ok", "mkdir d", "open f rdonly d@events")
	for _, name := range []string{"d/first", "d/second"} {
		a.MustReturn("ok", "mknod "+name)
		got := a.Call("pread f 5 4096")
		if strings.Count(got, "created") != 1 || !strings.HasSuffix(got, name+`\n"`) {
			t.Errorf("pread after creating %s = %s, want only that event", name, got)
		}
	}
}

func TestStreamIsReadableWhileALineIsLeft(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	a := actor.Start(t, d.LockMount)
	a.MustReturn("ok", "mkdir d", "open f rdonly d@events", "mkdir d/a")
	a.MustReturn(`"created"`, "read f 7")
	a.MustReturn("[in]", "poll f in 0")
	a.Call("read f 4096")
	a.MustReturn("[]", "poll f in 0")
}
