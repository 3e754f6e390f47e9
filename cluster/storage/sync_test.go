package storage

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/atomicfile"
	"github.com/lockfs/lockfs/lockd/state"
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
		write:     func(d *Directory) error { return d.Store.putVote(1, []byte("alpha"), true) },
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
	trace := traceThisTest(t)

	callInDataDirectory := regexp.MustCompile(`.*/data[/>].*`)
	rest := trace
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

// traceThisTest reruns the test under strace, and returns its writes, syncs and renames.
func traceThisTest(t *testing.T) string {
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
	return string(trace)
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

// The simulated disk is slow only for the syncs that a Fault is told about.
func TestFaultIsToldOfEverySync(t *testing.T) {
	if os.Getenv("LOCKFS_TEST_TRACED") != "" {
		runAnnouncedSyncs(t)
		return
	}
	_, trace, _ := strings.Cut(traceThisTest(t), "directory is ready")
	made, announced := strings.Count(trace, "sync("), strings.Count(trace, "sync is announced")
	if made != announced || made == 0 {
		t.Errorf("%d syncs were made, and %d announced:\n%s", made, announced, trace)
	}
}

// runAnnouncedSyncs starts after a crash and after a clean stop, votes, fills several segments, and
// compacts them. It prints a line for each sync that its Fault is told about.
func runAnnouncedSyncs(t *testing.T) {
	d := newFailingDisk(t)
	must(t, d.Log.StoreLogs(entries(1, 1, 10, 'a')))
	options := d.options()
	options.Fault = func(op Operation) error {
		for range op.Kind.Syncs() {
			fmt.Println("sync is announced")
		}
		return nil
	}
	fmt.Println("directory is ready")

	for range 2 {
		must(t, d.Close())
		locked, err := Lock(d.Path, LockOptions{})
		must(t, err)
		d.Directory, err = Open(locked, options)
		must(t, err)
		last, err := d.Log.LastIndex()
		must(t, err)
		must(t, d.Store.putVote(last+6, []byte("alpha"), true))
		for i := range uint64(4) {
			must(t, d.Log.StoreLogs(entries(last+i+1, 1, 40<<10, 'a')))
		}
		must(t, d.MarkStopped())
	}

	sink, err := d.Snapshots.Create(raft.SnapshotVersionMax, 8, 1, raft.Configuration{}, 1, nil)
	must(t, err)
	must(t, StateSnapshot{state.New().View()}.Persist(sink))
	must(t, sink.Close())
	must(t, d.Log.DeleteRange(1, 6))
}
