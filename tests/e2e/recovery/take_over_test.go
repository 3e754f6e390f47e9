package recovery

import (
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/clientproc"
	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestTakeOver checks that held locks, waiting requests, uncommitted writes and notice streams all
// survive two reloads of the daemon.
func TestTakeOver(t *testing.T) {
	d := harness.Start(t, "lock", "posix")
	holder, writer, feeder, waiter, watcher := d.Shell(t), d.Shell(t), d.Shell(t), d.Shell(t), d.Shell(t)
	holder.MustRun(`mkfifo $T/pipe; echo old >$M/value; exec 9<>$M/held; $BIN value 9 --set kept`)
	token := holder.MustRun(`$BIN token 9`)
	written := writer.Start(`cat >$M/value <$T/pipe`)
	feeder.MustRun(`exec 8>$T/pipe; printf one, >&8`)
	waits := waiter.Start(`flock $M/held cat $M/held`)
	event := watcher.Start(`timeout 60 grep -m1 path=/told $M/.lockfs/events`)
	waits.MustWait(100 * time.Millisecond)
	event.MustWait(100 * time.Millisecond)

	for _, word := range []string{"two,", "three"} {
		d.TakeOver()
		feeder.MustRun(`printf ` + word + ` >&8`)
		waits.MustWait(100 * time.Millisecond)
		if again := holder.MustRun(`$BIN token 9`); again != token {
			t.Errorf("the token is %s, was %s", again, token)
		}
		if value := holder.MustRun(`cat $M/value`); value != "old\n" {
			t.Errorf("an uncommitted value is visible: %q", value)
		}
		holder.MustExit(1, `flock -n $P/held true`)
	}

	feeder.MustRun(`exec 8>&-`)
	written.Wait()
	if value := holder.MustRun(`cat $M/value`); value != "one,two,three" {
		t.Errorf("the value is %q", value)
	}
	holder.MustRun(`exec 9>&-`)
	if r := waits.Wait(); r.Code != 0 || strings.TrimSpace(r.Out) != "kept" {
		t.Errorf("the request that waited: %d %s", r.Code, r.Out)
	}
	holder.MustRun(`echo x >$M/told`)
	if r := event.Wait(); r.Code != 0 {
		t.Errorf("the reader of notices: %d %s", r.Code, r.Out)
	}
}

// TestBindMountOnTheMountPoint bind-mounts a mount over itself, as container runtimes do. Inotify
// events and reloads keep working, and the daemon leaves no dead mount behind.
func TestBindMountOnTheMountPoint(t *testing.T) {
	fixture.NeedRoot(t) // other users get a tmpfs under the mount
	d := harness.Start(t, "lock", "posix")
	watcher, other := d.Shell(t), d.Shell(t)
	other.MustRun(`mount --bind $M $M`)
	watcher.MustRun(`exec 9< <(exec inotifywait -m -e create --format %f $M 2>&1); pid=$!
		until [[ $line = *established* ]]; do read -u9 line || exit; done`)

	for _, name := range []string{"before", "after"} {
		other.MustRun(`touch $P/` + name)
		if got := watcher.MustRun(`read -u9 line; printf %s $line`); got != name {
			t.Errorf("an event of %q, want %q", got, name)
		}
		d.TakeOver()
	}

	watcher.MustRun(`kill $pid`)
	d.Terminate()
	d.WaitExit(margin)
	other.MustExit(1, `grep " $M " /proc/self/mountinfo`)
}

// TestTakenOverUnderLoad starts a reload while clients make changes, and kills the old or the new
// daemon at a random moment. Afterwards either one daemon is serving or, as after a crash, neither
// is; never both. No client hangs, and all acknowledged changes survive.
func TestTakenOverUnderLoad(t *testing.T) {
	t.Parallel()
	seed := effort.Seed(t)
	rnd := rand.New(rand.NewPCG(seed, 0))

	d := harness.Prepare(t, harness.Options{Views: []string{"lock", "posix"}, Args: []string{"--session-ttl", ttl.String()}})
	history := newChangeHistory()
	ends := map[string]int{}
	for round := range harness.Rounds(6) {
		d.Start()
		history.check(t, d)
		var clients []*clientproc.Process
		for id := range 4 {
			clients = append(clients, clientproc.Start(t, "changes", harness.HostName(id), strconv.Itoa(history.lastN), d.LockMount, d.PosixMount))
		}
		clientproc.WaitForMoreLines(t, 4, clients...)

		before, next := d.LaunchTakeOver()
		victim := []string{"none", "before", "next"}[round%3]
		if victim != "none" {
			time.Sleep(time.Duration(rnd.IntN(250)) * time.Millisecond)
			killed := map[string]harness.Process{"before": before, "next": next}[victim]
			killed.Kill()
			<-killed.Exited
		}

		select {
		case <-before.Exited:
		case <-next.Exited:
		case <-time.After(margin):
			t.Fatal("two daemons run")
		}

		server := "nothing"
		if before.IsRunning() {
			// The old daemon may be about to exit, if the new one took over before it was killed.
			select {
			case <-before.Exited:
			case <-time.After(ttl / 2):
				server = "before"
				d.SwitchTo(before)
			}
		}
		if server == "nothing" && next.IsRunning() {
			select {
			case <-next.Ready:
				server = "next"
			case <-next.Exited:
			case <-time.After(margin):
				t.Fatal("the next run neither serves nor ends")
			}
		}

		if server != "nothing" {
			ended := clientproc.MoreLinesOrEnd(t, 4, clients...)
			switch {
			case ended == nil:
				d.Kill()
			case victim == "before" && server == "next":
				// The old daemon was killed just after it committed the handover, which aborted a
				// mount. The new daemon must then exit too.
				server = "nothing"
				select {
				case <-next.Exited:
				case <-time.After(margin):
					t.Fatal("the next run goes on without a mount")
				}
			default:
				t.Fatalf("%s was killed and %s serves: %v ended with %q", victim, server, ended, ended.LastLine())
			}
		}

		ends[victim+" killed, "+server+" serves"]++
		for _, p := range clients {
			if errno := history.record(t, p.Wait()); errno != "ENOTCONN" && errno != "ECONNABORTED" {
				t.Errorf("%s was killed and %s served: a client got %s", victim, server, errno)
			}
		}
	}

	d.Start()
	history.check(t, d)
	t.Logf("%v", ends)
	if ends["none killed, next serves"] == 0 {
		t.Error("no run took over")
	}
}

// TestClusterIsReloaded reloads the daemons of three hosts in turn, while one host holds a lock and
// the other two wait for it. The holder must keep the lock, and both waiters must get it
// afterwards.
func TestClusterIsReloaded(t *testing.T) {
	t.Parallel()
	// Use a long session TTL, because a reload must finish within a quarter of it.
	c := harness.StartCluster(t, harness.ClusterOptions{TTL: time.Minute})
	holder, second, third := c.Hosts[0].Shell(t), c.Hosts[1].Shell(t), c.Hosts[2].Shell(t)
	holder.MustRun(`exec 9<>$M/a; $BIN value 9 --set 0`)
	add := `exec 8<>$M/a; n=$(cat <&8); $BIN value 8 --set $((n + 1)); exec 8>&-`
	waits := []*harness.Pending{second.Start(add)}
	waits[0].MustWait(200 * time.Millisecond)
	waits = append(waits, third.Start(add))
	waits[1].MustWait(200 * time.Millisecond)

	for i, d := range c.Hosts {
		d.TakeOver()
		holder.MustRun(`$BIN token 9`)
		for _, w := range waits {
			w.MustWait(50 * time.Millisecond)
		}
		if got := c.Hosts[(i+1)%3].Shell(t).MustExit(1, `exec 7<$M/a; flock -n 7`); got != "" {
			t.Errorf("a try on another host says %q", got)
		}
	}

	holder.MustRun(`exec 9>&-`)
	for _, w := range waits {
		if r := w.Wait(); r.Code != 0 {
			t.Errorf("a request that waited: %d %s", r.Code, r.Out)
		}
	}
	if value := holder.MustRun(`cat $M/a`); value != "2" {
		t.Errorf("the value is %q", value)
	}
	for _, d := range c.Hosts {
		if lost := d.Status()["sessions-lost"]; lost != "0" {
			t.Errorf("a host has lost %s sessions", lost)
		}
	}
}
