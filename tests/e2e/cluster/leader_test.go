package cluster

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/clientproc"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestLeaderKilled kills the leader while eight clients on each host increment counters under EX
// locks. No acknowledged increment is lost or duplicated, and clients on the other hosts get no
// error.
func TestLeaderKilled(t *testing.T) {
	t.Parallel()
	const clients = 8
	c := harness.StartCluster(t, harness.ClusterOptions{TTL: loadedTTL})
	counter := func(i int) string { return fmt.Sprint("n", i%4) }
	var history counterHistory
	for round := range harness.Rounds(1) {
		running := make([][]*clientproc.Process, len(c.Hosts))
		for host, d := range c.Hosts {
			for i := range clients {
				running[host] = append(running[host], clientproc.Start(t, "count", d.LockMount, counter(i)))
			}
		}

		leader := c.Leader()
		rest := slices.Concat(running[c.OtherHosts(leader)[0]], running[c.OtherHosts(leader)[1]])
		clientproc.WaitForMoreLines(t, 4, slices.Concat(running...)...)
		c.Hosts[leader].Kill()
		killed := time.Now()
		t.Logf("round %d: %s leads %v after the kill", round, harness.HostName(c.Leader()), time.Since(killed).Round(time.Millisecond))
		for i, p := range running[leader] {
			if errno := history.record(t, counter(i), p.Wait()); errno != "ENOTCONN" && errno != "ECONNABORTED" {
				t.Errorf("a client of the killed leader got %s", errno)
			}
		}

		clientproc.WaitForMoreLines(t, 4, rest...)
		t.Logf("round %d: all clients of the other hosts have counted on %v after the kill", round, time.Since(killed).Round(time.Millisecond))
		for _, p := range rest {
			p.Stop()
		}
		for i, p := range rest {
			if errno := history.record(t, counter(i%clients), p.Wait()); errno != "stopped" {
				t.Errorf("a client of another host got %s", errno)
			}
		}

		c.Hosts[leader].Start() // no process uses its old mounts, so it closes the old session immediately
		c.WaitForMembers()
	}
	history.check(t, c.Hosts[0])
}

// TestDirectoryLockIsGrantedUnderLoad has clients on three hosts continuously take and release CW
// locks below a directory, while a fourth host requests EX on the directory. The request must be
// granted every time: cohorts, cached locks and queues must not starve it.
func TestDirectoryLockIsGrantedUnderLoad(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 4, Voters: 3})
	t.Run("roles", func(t *testing.T) {
		roles := map[string]int{}
		for i := range c.Hosts {
			roles[c.Hosts[0].HostStatus(harness.HostName(i))["role"]]++
		}
		if roles["leader"] != 1 || roles["voter"] != 2 || roles["nonvoter"] != 1 {
			t.Errorf("of four hosts with --voters 3: %v", roles)
		}
	})

	d := c.Hosts[3]
	d.MustRunScript(t, `mkdir $M/d && touch $M/d/{0,1,2}{0,1,2,3}`)
	var running []*clientproc.Process
	for i, host := range c.Hosts[:3] {
		harness.WaitUntil(t, limit, "the files are on another host", func() (string, bool) {
			r := host.RunScript(t, `ls $M/d`, 0)
			return r.Out, strings.Count(r.Out, "\n") == 12
		})
		for j := range 4 {
			running = append(running, clientproc.Start(t, "lock-repeatedly", host.LockMount, fmt.Sprintf("d/%d%d@cw", i, j)))
		}
	}

	for range 3 {
		clientproc.WaitForMoreLines(t, 1, running...)
		if r := d.RunScript(t, `exec 9<$M/d@ex && sleep 0.1 && exec 9<&-`, limit); r.Code != 0 {
			t.Fatalf("EX of the directory: %+v", r)
		}
	}

	clientproc.WaitForMoreLines(t, 1, running...)
	for _, p := range running {
		p.Stop()
	}
	for _, p := range running {
		if errno := clientproc.LastLine(p.Wait()); errno != "stopped" {
			t.Errorf("a client that takes CW got %s", errno)
		}
	}
}

// lockRepeatedlyProgram opens and closes the file DIR/NAME in a tight loop, and prints a line every
// hundred iterations. NAME may be an alias that selects a mode.
//
// Arguments: DIR NAME
func lockRepeatedlyProgram(args []string) int {
	n := 0
	return clientproc.Run(func() error {
		fd, err := clientproc.Open(filepath.Join(args[0], args[1]), unix.O_RDWR)
		if err != nil {
			return err
		}
		if n++; n%100 == 0 {
			clientproc.Print("%d", n)
		}
		return unix.Close(fd)
	})
}
