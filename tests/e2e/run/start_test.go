package run

import (
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// BenchmarkStart reports the median CPU time for running true(1) under a cached lock, alternating
// between flock(1) and `lockfs run`. Empty Go programs that take no lock provide a lower bound.
func BenchmarkStart(b *testing.B) {
	lock, empty := filepath.Join(harness.Start(b, "lock").LockMount, "lock"), filepath.Join(b.TempDir(), "empty")
	if out, err := exec.Command("go", "build", "-o", empty, "./testdata/empty").CombinedOutput(); err != nil {
		b.Fatalf("building testdata/empty: %v: %s", err, out)
	}

	commands := map[string][]string{
		"flock":     {"flock", lock, "/bin/true"},
		"run":       {harness.Binary(), "run", lock, "/bin/true"},
		"no-fork":   {harness.Binary(), "run", "-F", lock, "/bin/true"},
		"one-empty": {empty, "/bin/true"},
		"two-empty": {empty, empty, "/bin/true"},
	}

	times := map[string][]time.Duration{}
	for b.Loop() {
		for name, argv := range commands {
			cmd := exec.Command(argv[0], argv[1:]...)
			if err := cmd.Run(); err != nil {
				b.Fatalf("%s: %v", name, err)
			}
			times[name] = append(times[name], cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime())
		}
	}

	b.ReportMetric(0, "ns/op")
	for name, all := range times {
		slices.Sort(all)
		b.ReportMetric(all[len(all)/2].Seconds()*1000, name+"-ms")
	}
}
