package storage

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/cluster/atomicfile"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// durableWrites lists writes that must survive a power failure once they have returned.
var durableWrites = []struct {
	name  string
	write func(d *Directory) error
	// lastCalls has one regular expression for each of the system calls that must end the write.
	lastCalls []string
}{
	{
		name:      "entry",
		write:     func(d *Directory) error { return d.Log.StoreLogs(entries(1, 1, 10, 'a')) },
		lastCalls: []string{`write.*\.wal>`, `sync\(.*\.wal>`},
	},
	{
		name:      "vote",
		write:     func(d *Directory) error { return d.Store.putVote(1, []byte("alpha")) },
		lastCalls: []string{`write.*/lockfs\.db>`, `sync\(.*/lockfs\.db>`},
	},
	{
		name:      "file",
		write:     func(d *Directory) error { return atomicfile.Write(filepath.Join(d.Path, "file"), []byte("a"), 0o600) },
		lastCalls: []string{`write.*/file\.tmp>`, `sync\(.*/file\.tmp>`, `rename`, `sync\(.*/data>`},
	},
}

// TestWritesAreSyncedBeforeTheyReturn reruns itself under strace. A missing sync is invisible to
// the other tests: the page cache outlives a killed daemon, and the simulated disk sees only the
// calls to Fault.
func TestWritesAreSyncedBeforeTheyReturn(t *testing.T) {
	if os.Getenv("LOCKFS_TEST_TRACED") != "" {
		runDurableWrites(t)
		return
	}
	fixture.NeedPrograms(t, "strace")
	if out, err := exec.Command("strace", "true").CombinedOutput(); err != nil {
		t.Skipf("needs permission to trace a process (%v: %s)", err, out)
	}

	t.Setenv("LOCKFS_TEST_TRACED", "1")
	tracePath := filepath.Join(t.TempDir(), "trace")
	child := exec.Command("strace", "-f", "-y", "-o", tracePath, "-e", "trace=/write|sync$|rename", os.Args[0], "-test.run=^"+t.Name()+"$")
	if out, err := child.CombinedOutput(); err != nil {
		t.Fatalf("under strace: %v\n%s", err, out)
	}
	trace, err := os.ReadFile(tracePath)
	must(t, err)

	callInDataDirectory := regexp.MustCompile(`.*/data[/>].*`)
	rest := string(trace)
	for _, w := range durableWrites {
		var section string
		section, rest, _ = strings.Cut(rest, w.name+" returned")
		calls := strings.Join(callInDataDirectory.FindAllString(section, -1), "\n")
		want := regexp.MustCompile(strings.Join(w.lastCalls, `.*\n.*`) + `.*$`)
		if !want.MatchString(calls) {
			t.Errorf("the system calls that write the %s do not end with %q:\n%s", w.name, w.lastCalls, calls)
		}
	}
}

// runDurableWrites prints a line after each write, which marks its end in the trace.
func runDurableWrites(t *testing.T) {
	l, err := Lock(filepath.Join(t.TempDir(), "data"), LockOptions{})
	must(t, err)
	id := NewIdentity("alpha")
	id.Cluster = NewID()
	id.Founded = true
	must(t, l.Create(id))
	d := openLocked(t, l)
	for _, w := range durableWrites {
		must(t, w.write(d))
		_, err := os.Stdout.WriteString(w.name + " returned\n")
		must(t, err)
	}
	must(t, d.Close())
}
