package cluster

import (
	"fmt"
	"io"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/clientproc"
	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// manyNames returns how many names the tests in this file create.
func manyNames() int { return harness.Rounds(200) }

// TestTreeIsVisible checks that names created on one host become visible on another.
func TestTreeIsVisible(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{})
	t.Run("barrier", func(t *testing.T) { testNamesVisibleAfterBarrier(t, c) })
	t.Run("delay", func(t *testing.T) { testVisibilityDelay(t, c) })
}

// TestTreeConcurrentCreate creates the same names on three hosts concurrently. Without O_EXCL every
// host must succeed, and with it exactly one per name.
func TestTreeConcurrentCreate(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{})
	t.Run("shared", func(t *testing.T) { testConcurrentCreate(t, c, manyNames()) })
	t.Run("exclusive", func(t *testing.T) { testConcurrentExclusiveCreate(t, c, manyNames()) })
}

// TestTreeRandomChanges checks that three hosts end up with the same tree after they concurrently
// change names at random. Each round removes the previous round's names and starts over.
func TestTreeRandomChanges(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{})
	for round := range harness.Rounds(1) {
		t.Run(fmt.Sprint("round ", round), func(t *testing.T) { testRandomNameChanges(t, c, effort.Seed(t)+uint64(round), manyNames()) })
	}
}

// testNamesVisibleAfterBarrier creates files on one host, after a second host has cached that they
// do not exist. The second host must list all the files once it has taken a lock or performed a
// linearizable read.
func testNamesVisibleAfterBarrier(t *testing.T, c *harness.Cluster) {
	a, b := c.Hosts[0].Shell(t), c.Hosts[1].Shell(t)
	a.MustRun(`mkdir $M/many && echo one > $M/mark`)
	b.MustRun(`cat $M/mark; ls -l $M/many; ls $M/many/f1 $M/many/f1000 2>/dev/null || true`)

	if r := a.Start(`(cd $M/many && touch $(seq -f f%.0f 1000))`).WaitWithin(3 * limit); r.Code != 0 {
		t.Fatalf("touch: %+v", r)
	}
	b.MustRun(`flock $M/mark true`)
	if n := b.MustRun(`ls $M/many | wc -l`); n != "1000\n" {
		t.Errorf("after a lock: %s files", n)
	}
	b.MustRun(`ls -l $M/many/f1 $M/many/f1000`)

	if r := a.Start(`rm $M/many/f*[05]`).WaitWithin(3 * limit); r.Code != 0 {
		t.Fatalf("rm: %+v", r)
	}
	b.MustRun(`dd if=$M/mark iflag=sync of=/dev/null status=none`)
	if n := b.MustRun(`ls $M/many | wc -l`); n != "800\n" {
		t.Errorf("after a read through the log: %s files", n)
	}
	b.MustExit(2, `ls -l $M/many/f1000`)
}

// testVisibilityDelay measures how long a new file takes to become visible on another host, counted
// from when mknod(2) returns.
func testVisibilityDelay(t *testing.T, c *harness.Cluster) {
	leader := c.Leader()
	followers := c.OtherHosts(leader)
	there := c.Hosts[followers[1]]
	for role, from := range map[string]int{"the leader": leader, "a follower": followers[0]} {
		here, dir := c.Hosts[from], fmt.Sprintf("/lag%d", from)
		here.MustRunScript(t, `mkdir $M`+dir)
		there.Shell(t).WaitUntil(`test -d $M` + dir)
		logDelays(t, "created on "+role+", seen on a follower", clientproc.Start(t, "visibility-delay", here.LockMount+dir, there.LockMount+dir, "300"))
	}
}

// visibilityDelayProgram creates N files in DIR, and measures how soon each is visible in
// OTHER-DIR, the same directory on another host. It prints each delay in nanoseconds, counted from
// the return of mknod(2).
//
// Arguments: DIR OTHER-DIR N
func visibilityDelayProgram(args []string) int {
	n := int(parseNumber(args[2]))
	return clientproc.Run(func() error {
		if n--; n < 0 {
			return io.EOF
		}
		file := fmt.Sprint("f", n)
		if err := unix.Mknod(filepath.Join(args[0], file), unix.S_IFREG|0o644, 0); err != nil {
			return err
		}
		created := time.Now()
		var st unix.Stat_t
		for {
			err := unix.Stat(filepath.Join(args[1], file), &st)
			if err == nil {
				clientproc.Print("%d", time.Since(created))
				return nil
			}
			if err != unix.ENOENT || time.Since(created) > limit {
				return err
			}
		}
	})
}

// runOnAllHosts runs a script on all hosts concurrently and returns each host's output.
func runOnAllHosts(t *testing.T, c *harness.Cluster, script string) []string {
	t.Helper()
	var pending []*harness.Pending
	for _, d := range c.Hosts {
		pending = append(pending, d.Shell(t).Start(script))
	}
	var outputs []string
	for i, p := range pending {
		r := p.WaitWithin(3 * limit)
		if r.Code != 0 {
			t.Errorf("host %d: exit code %d\n%s", i, r.Code, r.Out)
		}
		outputs = append(outputs, r.Out)
	}
	return outputs
}

// testConcurrentCreate has three hosts race to create and lock the same series of files. Every open
// must succeed, even if it has to wait for another host's lock.
func testConcurrentCreate(t *testing.T, c *harness.Cluster, names int) {
	c.Hosts[0].MustRunScript(t, `mkdir $M/create`)
	runOnAllHosts(t, c, fmt.Sprintf(`(for i in $(seq %d); do
		until [ -d $M/create ]; do :; done
		exec 9<>$M/create/$i || exit 1
		exec 9>&-
	done)`, names))
	if n := c.Hosts[2].MustRunScript(t, `flock $M/create/1 true; ls $M/create | wc -l`); n != fmt.Sprintln(names) {
		t.Errorf("number of files = %q, want %d", n, names)
	}
}

// testConcurrentExclusiveCreate creates the same names with O_EXCL on three hosts concurrently.
// Exactly one host succeeds for each name.
func testConcurrentExclusiveCreate(t *testing.T, c *harness.Cluster, names int) {
	c.Hosts[0].MustRunScript(t, `mkdir $M/excl`)
	script := fmt.Sprintf(`(set -C; for i in $(seq %d); do
		until [ -d $M/excl ]; do :; done
		if { exec 9>$M/excl/$i; } 2>/dev/null; then echo $i; exec 9>&-; fi
	done)`, names)
	created := map[string]int{}
	var shares []int
	for _, out := range runOnAllHosts(t, c, script) {
		shares = append(shares, strings.Count(out, "\n"))
		for line := range strings.Lines(out) {
			created[strings.TrimSpace(line)]++
		}
	}
	for name, n := range created {
		if n != 1 {
			t.Errorf("%s was created %d times", name, n)
		}
	}
	if len(created) != names {
		t.Errorf("%d names were created", len(created))
	}
	t.Logf("created by the hosts: %v", shares)
}

// testRandomNameChanges changes names at random from three hosts concurrently. Afterwards, all
// hosts must have the same tree, according to both their digests and find(1).
func testRandomNameChanges(t *testing.T, c *harness.Cluster, seed uint64, steps int) {
	c.Hosts[0].MustRunScript(t, `rm -rf $M/storm && mkdir $M/storm`)
	var running []*clientproc.Process
	for i, d := range c.Hosts {
		d.Shell(t).WaitUntil(`test -d $M/storm`)
		for j := range 2 {
			running = append(running, clientproc.Start(t, "change-names", d.LockMount+"/storm", fmt.Sprint(6*seed+uint64(1+2*i+j)), fmt.Sprint(steps)))
		}
	}

	changes := 0
	for _, p := range running {
		lines := p.Wait()
		changes += len(lines) - 1
		if clientproc.LastLine(lines) != "done" {
			t.Errorf("a client got %v", lines[max(0, len(lines)-2):])
		}
	}
	t.Logf("%d changes", changes)

	waitForSameState(t, c.Hosts)
	var listing string
	for i, d := range c.Hosts {
		r := d.RunScript(t, `find $M/storm -printf '%P %y %m %i %T@ %C@\n' 2>&1 | sort`, 0)
		if i > 0 && r.Out != listing {
			t.Errorf("host %d lists\n%sanother\n%s", i, r.Out, listing)
		}
		listing = r.Out
	}
}

// changeNamesProgram makes about N random calls to mkdir, mknod, unlink, rmdir and rename in DIR.
//
// Arguments: DIR SEED N
func changeNamesProgram(args []string) int {
	seed, n := parseNumber(args[1]), parseNumber(args[2])
	rnd := rand.New(rand.NewPCG(seed, 0))
	randomPath := func() string {
		path := filepath.Join(args[0], string(rune('a'+rnd.IntN(4))))
		for rnd.IntN(2) == 0 {
			path = filepath.Join(path, string(rune('a'+rnd.IntN(4))))
		}
		return path
	}
	return clientproc.Run(func() error {
		if n--; n == 0 {
			return io.EOF
		}

		call, path, to := rnd.IntN(6), randomPath(), randomPath()
		var err error
		switch call {
		case 0, 1:
			err = unix.Mkdir(path, 0o755)
		case 2:
			err = unix.Mknod(path, unix.S_IFREG|0o644, 0)
		case 3:
			err = unix.Unlink(path)
		case 4:
			err = unix.Rmdir(path)
		case 5:
			err = unix.Rename(path, to)
		}
		switch err {
		case unix.ENOENT, unix.EEXIST, unix.ENOTDIR, unix.EISDIR, unix.ENOTEMPTY, unix.EINVAL, unix.EBUSY:
			return nil // expected on any file system
		case unix.ELOOP: // the directories are nested too deeply
			return nil
		case unix.ESTALE:
			// Another process changed the name during the call. The kernel retries once with a
			// fresh lookup, and returns ESTALE if the name changes again, as on other distributed
			// file systems.
			return nil
		}
		clientproc.Print("%d %s %s: %v", call, path, to, err)
		return err
	})
}

// waitForSameState waits until all hosts have applied the same number of entries, and then checks
// that their state digests are equal.
func waitForSameState(t *testing.T, hosts []*harness.Daemon) {
	t.Helper()
	harness.WaitUntil(t, limit, "all hosts have the same index", func() (string, bool) {
		var state string
		indexes, digests := map[string]bool{}, map[string]bool{}
		for _, d := range hosts {
			s := d.Digest()
			if s["digest"] == "" {
				t.Fatal("no digest in .lockfs/digest")
			}
			state += fmt.Sprintln(s["index"], s["digest"])
			indexes[s["index"]], digests[s["digest"]] = true, true
		}
		if len(indexes) == 1 && len(digests) > 1 {
			t.Fatalf("different states at one index:\n%s", state)
		}
		return state, len(indexes) == 1
	})
}
