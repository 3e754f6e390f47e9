package fence

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// writer is a script with the arguments WORD FILE. It keeps appending WORD to FILE for as long as
// the named pipe FILE.fifo exists.
const writer = `exec 8<>$2.fifo; while test -p $2.fifo; do echo $1 >>$2; read -t 0.03 -u 8; done`

// holders lists, by name, the different ways in which a test runs the command $W while holding the
// lock on $F.
var holders = map[string]string{
	"flock":         `flock $F $W`,
	"no-descriptor": `flock -o $F setsid -w $W`,
	"shell":         `bash -c 'exec 9>$F; flock 9; $W 9>&-; :'`,
	"inherited":     `bash -c 'exec 9>$F; (sleep 0.1; flock 9; $W 9>&-; :) &'`,
	"daemon":        `flock $F setsid -f $W`,
	"open":          `bash -c 'exec 9<>$M/kill/open; exec $W'`,
	"range": `python3 -SIc 'import fcntl, os; f = open(os.environ["F"], "w"); fcntl.lockf(f, fcntl.LOCK_EX, 1); ` +
		`os.system(os.environ["W"])'`,
	// This holder exits when its mount is gone, and leaves its child behind.
	"quitter": `flock -F $F bash -c '$W 3>&- & sleep 0.1; while test -e $F && kill -0 $!; do sleep 0.2; done; sleep 0.5'`,
}

func TestNoWriteOfTheOldHolderFollowsOneOfTheNext(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(*testing.T, *harness.Cluster){
		"partitioned": func(_ *testing.T, c *harness.Cluster) { c.Network.CutLink(1) },
		"cut off, guard stopped late": func(t *testing.T, c *harness.Cluster) {
			sh := c.Hosts[1].Shell(t)
			c.Network.CutLink(1)
			sh.MustRun(functions + `
				await eval '! fact lease | grep -q "^[1-9][0-9.]*s"'; kill -STOP $(fact guard-pid)`)
		},
		"daemon killed":  func(_ *testing.T, c *harness.Cluster) { c.Hosts[1].Signal(syscall.SIGKILL) },
		"daemon stopped": func(t *testing.T, c *harness.Cluster) { c.Hosts[1].Pause(t) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := harness.StartCluster(t, harness.ClusterOptions{
				Hosts: 2, Voters: 1, Network: true, Views: []string{"lock", "posix"},
				Args: func(host int, _ string) []string {
					return []string{"--session-ttl", []string{"30s", "5s"}[host]}
				},
			})

			dir := c.Hosts[0].Dir
			fixture.Must(t, os.WriteFile(dir+"/writer", []byte(writer), 0o600))
			next, old := c.Hosts[0].Shell(t), c.Hosts[1].Shell(t)
			next.MustRun(functions + "\nfence kill")
			old.WaitUntil(`getfattr -n user.lockfs.fence $M/kill &>/dev/null`)
			startWriters(old, dir, "old")
			awaitWriters(t, dir, "old", 1)
			mustContain(t, next.MustRun(`$BIN hosts --json $M | grep -o '"fence":"kill"' | wc -l`), "2")
			startWriters(next, dir, "new")

			fault(t, c)
			awaitWriters(t, dir, "new", 10)
			for name := range holders {
				if _, after, _ := strings.Cut(readLog(dir, name), "new"); strings.Contains(after, "old") {
					t.Errorf("%s: %d writes of the old holder came after the first of the next", name, strings.Count(after, "old"))
				}
			}

			history := filepath.Join(c.Hosts[1].Dir, "data/history")
			next.WaitUntil(`grep -q ' killed mode=EX by=b:[0-9]* comm=flock path=/kill/flock token=.* reason=the.040session' ` + history)
			next.MustRun(`rm $T/*.fifo`)
			next.WaitUntil(`test $(fact fence-holders) = 0`)
		})
	}
}

func startWriters(sh *harness.Shell, dir, word string) {
	for name, holder := range holders {
		log := filepath.Join(dir, name)
		sh.MustRun(fmt.Sprintf(`test -p %[1]s.fifo || mkfifo %[1]s.fifo; export F=$P/kill/%s W="bash %s/writer %s %[1]s"; %[5]s &>/dev/null & disown`,
			log, name, dir, word, holder))
	}
}

// awaitWriters waits until every writer has written the given word at least the given number of
// times.
func awaitWriters(t *testing.T, dir, word string, times int) {
	t.Helper()
	harness.WaitUntil(t, time.Minute, "all "+word+" holders write", func() (string, bool) {
		for name := range holders {
			if strings.Count(readLog(dir, name), word) < times {
				return name + " does not", false
			}
		}
		return "", true
	})
}

func readLog(dir, name string) string {
	text, _ := os.ReadFile(filepath.Join(dir, name)) // it is missing before the first write
	return string(text)
}
