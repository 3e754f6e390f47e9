package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestExclusion checks that a lock on one host excludes conflicting requests on another. It covers
// locks taken by opening a file, byte ranges, the `dlmfs` view and semaphore slots. It also checks
// that each holder sees the previous holder's value.
func TestExclusion(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{TTL: loadedTTL, Views: []string{"lock", "posix", "dlmfs"}})
	a, b := c.Hosts[0].Shell(t), c.Hosts[1].Shell(t)

	a.MustRun(`exec 9<>$M/a`)
	first := parseNumber(a.MustRun(`$BIN token 9 | tr -d '\n'`))
	b.MustExit(1, `flock -n $M/a true`)
	b.MustExit(1, `flock -n -s $M/a true`)
	waiter := b.Start(`flock $M/a true`)
	waiter.MustWait(300 * time.Millisecond)
	a.MustRun(`exec 9>&-`)
	if r := waiter.Wait(); r.Code != 0 {
		t.Fatalf("the waiter: %+v", r)
	}

	b.MustRun(`exec 9<>$M/a`)
	second := parseNumber(b.MustRun(`$BIN token 9 | tr -d '\n'`))
	b.MustRun(`exec 9>&-`)
	a.MustRun(`exec 9<>$M/a`)
	third := parseNumber(a.MustRun(`$BIN token 9 | tr -d '\n'`))
	a.MustRun(`exec 9>&-`)
	if first == 0 || second <= first || third <= second {
		t.Errorf("the tokens are %d, then on the other host %d, then %d", first, second, third)
	}

	t.Run("values", func(t *testing.T) { // the next holder sees the last holder's value
		a, b, c := actor.Start(t, c.Hosts[0].LockMount), actor.Start(t, c.Hosts[1].LockMount), actor.Start(t, c.Hosts[2].LockMount)
		a.MustReturn("ok", "open f rdwr,creat v", "write f one", "close f")
		b.MustReturn(`"one"`, "open f rdwr,creat v", "pread f 0 10")
		c.MustReturn(`"one"`, "open r rdonly,sync,creat v", "pread r 0 10")
		b.MustReturn("ok", "pwrite f 0 two", "close f")
		c.MustReturn(`"two"`, "open f rdonly v@pr", "pread f 0 10")
		a.MustReturn("EAGAIN", "open f rdwr,nonblock,creat v")
		a.MustReturn(`"two"`, "open f rdonly v@pr", "pread f 0 10") // shares PR with c
		c.MustReturn("ok", "close f")
		a.MustReturn("ok", "close f")
	})

	t.Run("queue", func(t *testing.T) { // hosts are served first come, first served
		hosts := []*actor.Actor{actor.Start(t, c.Hosts[0].LockMount), actor.Start(t, c.Hosts[1].LockMount), actor.Start(t, c.Hosts[2].LockMount)}
		hosts[0].MustReturn("ok", "open f rdwr,creat q")
		for i, h := range hosts[1:] {
			h.StartCall("open f rdwr,creat q")
			harness.WaitUntil(t, limit, "the request waits", func() (string, bool) {
				r := c.Hosts[0].RunScript(t, `ls $M/.lockfs/waiting/q`, 0)
				return r.Out, r.Code == 0 && strings.Count(r.Out, "\n") == i+1
			})
		}
		hosts[0].MustReturn("ok", "close f")
		hosts[1].MustResult("ok")
		hosts[2].MustWait()
		hosts[1].MustReturn("ok", "close f")
		hosts[2].MustResult("ok")
	})

	t.Run("ranges", func(t *testing.T) {
		a, b := actor.Start(t, c.Hosts[0].PosixMount), actor.Start(t, c.Hosts[1].PosixMount)
		a.MustReturn("ok", "open f rdwr,creat r", "lock f w 0 10")
		b.MustReturn("ok", "open f rdwr,creat r", "lock f w 10 10")
		b.MustReturn("EAGAIN", "lock f w 9 1")
		b.MustReturn("w 0 10 pid=0", "test f w 5 1")
		b.StartCall("lockw f w 0 1")
		b.MustWait()
		a.MustReturn("ok", "lock f u 0 10")
		b.MustResult("ok")
	})

	t.Run("dlmfs", func(t *testing.T) {
		a, b := actor.Start(t, c.Hosts[0].DlmfsMount), actor.Start(t, c.Hosts[1].DlmfsMount)
		a.MustReturn("ok", "mkdir dom", "open f rdwr,creat dom/l", "pwrite f 0 value")
		waitForResult(t, b, "ETXTBSY", "open f rdonly,nonblock dom/l")
		b.StartCall("open f rdonly dom/l")
		b.MustWait()
		a.MustReturn("[in]", "poll f in 60000") // the holder is notified of the waiter
		a.MustReturn("ok", "close f")
		b.MustResult("ok")
		b.MustReturn(`"value"`, "pread f 0 5")
	})

	t.Run("slots", func(t *testing.T) { testSlots(t, c) })
}

// testSlots has all hosts create the same semaphore concurrently and run commands in its slots.
// Meanwhile, it kills `lockfs run` processes and the leader's daemon, and removes and renames the
// semaphore's files whenever lockfs allows it. Two commands must never run in the same slot.
func testSlots(t *testing.T, c *harness.Cluster) {
	work := t.TempDir()
	// The script passes each `lockfs run` a descriptor on the mount (8<$M/.lock), so that it exits if the
	// daemon dies. `lockfs run` normally waits for a new daemon, but not if it has inherited a
	// descriptor on a dead mount.
	const script = `
		inside='flock -n $WORK/$LOCKFS_SLOT sh -c "echo $LOCKFS_SLOT >>$WORK/runs; sleep 0.01" || echo two in $LOCKFS_SLOT >>$WORK/wrong'
		over() { [ -e $WORK/stop ] || [ -e $T/killed ]; }
		for worker in 1 2 3; do
			until over; do
				timeout -s KILL 0.0$((RANDOM % 10)) $BIN run --slots 2 $M/sem -- sh -c "$inside" 8<$M/.lock
				$BIN run --slots 2 $M/sem -- sh -c "$inside" 8<$M/.lock
			done >/dev/null 2>&1 &
		done
		until over || [ -e $WORK/runs ]; do sleep 0.1; done
		until over; do
			rm -f $P/sem/1 $P/sem/.queue $P/sem/away || true
			mv $P/sem/2 $P/sem/away || true
			! $BIN run --slots 3 $M/sem true 8<$M/.lock || echo one of three >>$WORK/wrong
		done >/dev/null 2>&1
		wait`

	waitForMoreRuns := func() {
		t.Helper()
		count := func() int {
			runs, _ := os.ReadFile(filepath.Join(work, "runs"))
			return strings.Count(string(runs), "\n")
		}
		before := count()
		harness.WaitUntil(t, limit, "20 more commands", func() (string, bool) {
			now := count()
			return fmt.Sprintf("%d, then %d", before, now), now >= before+20
		})
	}
	createFile := func(file string) {
		t.Helper()
		if err := os.WriteFile(file, nil, 0o644); err != nil {
			t.Fatal(err)
		}
	}

	for range harness.Rounds(1) {
		var running []*harness.Pending
		for _, d := range c.Hosts {
			running = append(running, d.Shell(t).Start("export WORK="+work+script))
		}
		waitForMoreRuns()
		leader := c.Hosts[c.Leader()]
		killed := filepath.Join(leader.Dir, "killed")
		createFile(killed)
		leader.Kill()
		waitForMoreRuns()
		createFile(filepath.Join(work, "stop"))
		for _, p := range running {
			p.WaitWithin(limit)
		}
		for _, file := range []string{killed, filepath.Join(work, "stop")} {
			if err := os.Remove(file); err != nil {
				t.Fatal(err)
			}
		}
		leader.Start()
		c.WaitForMembers()
	}

	if wrong, err := os.ReadFile(filepath.Join(work, "wrong")); !os.IsNotExist(err) {
		t.Errorf("violations recorded by the workers: %q (read error: %v), want none", wrong, err)
	}
	for _, d := range c.Hosts {
		if r := d.RunScript(t, `$BIN run --slots 3 $M/sem true`, 0); r.Code != 64 {
			t.Errorf("another number of slots is accepted: %+v", r)
		}
	}
	if r := c.Hosts[0].RunScript(t, `$BIN run --slots 2 $M/sem -- $BIN run --slots 2 $M/sem true`, 0); r.Code != 0 {
		t.Errorf("both slots at once: %+v", r)
	}
	if r := c.Hosts[0].RunScript(t, `ls -A $M/sem | grep -vx -e 1 -e 2 -e .queue -e away`, 0); r.Out != "" {
		t.Errorf("the semaphore also has\n%s", r.Out)
	}
}

// TestSequencerIsValidImmediately checks that another host confirms a lock's sequencer right after
// the lock is granted. A server relies on this when it verifies a sequencer that a client has sent.
func TestSequencerIsValidImmediately(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{})
	r := c.Hosts[0].RunScript(t, fmt.Sprintf(`for i in 1 2 3 4 5 6 7 8; do
	exec 9<>$M/a
	s=$(cat $M/a@sequencer)
	test $((i %% 2)) = 1 || s=$($BIN token 9 --sequencer)
	$BIN check --mount %s "$s"
	exec 9>&-
done`, c.Hosts[1].LockMount), limit)
	if want := strings.Repeat("stands\n", 8); r.Out != want {
		t.Errorf("output of lockfs check = %q, want %q", r.Out, want)
	}
}
