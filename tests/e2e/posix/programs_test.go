package posix

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// startWithPrograms starts a daemon with the posix view. It skips the test if any of the given
// programs is not installed.
func startWithPrograms(t *testing.T, programs ...string) *harness.Daemon {
	t.Helper()
	for _, p := range programs {
		fixture.NeedPrograms(t, p)
	}
	return harness.Start(t, "posix")
}

// mustRun runs a script, checks that it succeeds, and returns its output. In the script, $S is the
// testdata directory.
func mustRun(t *testing.T, d *harness.Daemon, script string) string {
	t.Helper()
	begin := time.Now()
	r := d.RunScript(t, script, 0)
	if r.Code != 0 {
		t.Fatalf("%s: exit code %d\n%s", script, r.Code, r.Out)
	}
	t.Logf("%v", time.Since(begin).Round(time.Millisecond))
	return r.Out
}

// TestGit checks that several processes can commit to one git repository concurrently.
func TestGit(t *testing.T) {
	t.Parallel()
	d := startWithPrograms(t, "git")
	mustRun(t, d, "bash $S/git.sh")
}

// TestSqlite checks that two processes can write to one SQLite database, with each kind of rollback
// journal.
func TestSqlite(t *testing.T) {
	t.Parallel()
	d := startWithPrograms(t, "python3")
	for _, journal := range []string{"delete", "truncate", "persist"} {
		t.Run(journal, func(t *testing.T) {
			mustRun(t, d, fmt.Sprintf("python3 $S/sqlite.py $P/%[1]s.db %[1]s 60 0", journal))
		})
	}
}

// TestSqliteWAL uses SQLite's write-ahead log, which needs shared memory and therefore works only
// within one host. Writes must succeed as long as the write-ahead log fits within the maximum value
// size. If it outgrows that size, the writer must get an error, and no committed row may be lost.
func TestSqliteWAL(t *testing.T) {
	t.Parallel()
	d := startWithPrograms(t, "python3")
	mustRun(t, d, "python3 $S/sqlite.py $P/small.db wal 5 10")
	if r := d.RunScript(t, "python3 $S/sqlite.py $P/large.db wal 60 0", 0); r.Code != 1 || !strings.Contains(r.Out, "disk I/O error") {
		t.Errorf("a log larger than the largest value: exit code %d\n%s", r.Code, r.Out)
	}
	d.Signal(syscall.SIGTERM)
	d.WaitExit(3 * time.Minute)
	d.Start("--max-value", "4MiB")
	mustRun(t, d, "python3 $S/sqlite.py $P/fits.db wal 60 50")
}

// TestLockFiles has processes increment a counter under the locking protocols of several well-known
// programs. If two could hold a lock at the same time, the final count would be too low.
func TestLockFiles(t *testing.T) {
	t.Parallel()
	d := startWithPrograms(t, "python3")
	for _, kind := range []string{"apt", "dpkg", "filelock", "unlinked", "softlock"} {
		t.Run(kind, func(t *testing.T) {
			out := mustRun(t, d, fmt.Sprintf(`set -e
mkdir $P/%[1]s
for w in 1 2 3 4; do python3 $S/count.py %[1]s $P/%[1]s 25 & pids="$pids $!"; done
for pid in $pids; do wait $pid; done
cat $P/%[1]s/number`, kind))
			if out != "100" {
				t.Errorf("counted %s, want 100", out)
			}
		})
	}
}

// TestAppend appends lines to one file from four processes concurrently. No line is lost or torn,
// and each process's lines stay in order.
func TestAppend(t *testing.T) {
	t.Parallel()
	d := startWithPrograms(t, "python3")
	out := mustRun(t, d, `set -e
for w in a b c d; do python3 $S/append.py $P/log $w 200 & pids="$pids $!"; done
for pid in $pids; do wait $pid; done
cat $P/log`)

	next := map[string]int{}
	for _, line := range strings.Split(strings.TrimSuffix(out, "\n"), "\n") {
		writer, _, _ := strings.Cut(line, " ")
		i := next[writer]
		next[writer]++
		if want := fmt.Sprintf("%s %d %s", writer, i, strings.Repeat("x", i%50)); line != want {
			t.Fatalf("line %q, want %q", line, want)
		}
	}
	for _, writer := range []string{"a", "b", "c", "d"} {
		if next[writer] != 200 {
			t.Errorf("%d lines of %s", next[writer], writer)
		}
	}
}
