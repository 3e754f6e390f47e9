package cluster

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// countRoles returns the number of hosts in each role, as listed by the given daemon.
func countRoles(t *testing.T, d *harness.Daemon) map[string]int {
	t.Helper()
	roles := map[string]int{}
	for line := range strings.Lines(d.RunScript(t, `cat $M/.lockfs/hosts/*`, 0).Out) {
		if role, ok := strings.CutPrefix(line, "role="); ok {
			roles[strings.TrimSpace(role)]++
		}
	}
	return roles
}

// waitForRoles waits until daemon d lists a leader and the given numbers of voters and nonvoters.
// The leader counts as a voter.
func waitForRoles(t *testing.T, d *harness.Daemon, voters, nonvoters int) {
	t.Helper()
	harness.WaitUntil(t, limit, fmt.Sprintf("%d voters and %d nonvoters", voters, nonvoters), func() (string, bool) {
		r := countRoles(t, d)
		return fmt.Sprint(r), r["leader"] == 1 && r["leader"]+r["voter"] == voters && r["nonvoter"] == nonvoters
	})
}

// TestMembers checks that a cluster adapts to membership changes. It creates the cluster from
// identically configured hosts with `lockfs init`. Then one host leaves, a dead one is removed and
// replaced, and one restarts with a different address.
func TestMembers(t *testing.T) {
	t.Parallel()
	c := harness.PrepareCluster(t, harness.ClusterOptions{Hosts: 5, Voters: 3, TTL: ttl, AwaitInit: true})
	h := c.Hosts
	for _, d := range []*harness.Daemon{h[2], h[0], h[1]} { // in any order
		d.Launch()
	}
	for _, d := range h[:3] {
		harness.WaitUntil(t, limit, "the daemon waits to join", func() (string, bool) {
			return d.Log(), strings.Contains(d.Log(), "waiting to join")
		})
	}

	h[1].MustNotBeReady(300 * time.Millisecond)
	if r := h[1].RunScript(t, `$BIN init --allow-second-cluster --data-dir $T/data`, 0); r.Code != 0 { // the fourth host is down
		t.Fatalf("init: %+v", r)
	}
	for _, d := range h[:3] {
		d.WaitReady(limit)
	}
	waitForRoles(t, h[0], 3, 0)

	h[3].Start()
	waitForRoles(t, h[3], 3, 1)

	a, d := actor.Start(t, h[0].LockMount), actor.Start(t, h[3].LockMount)
	a.MustReturn("ok", "open f rdwr,creat a", "write f one", "close f")
	d.MustReturn(`"one"`, "open f rdwr,creat a", "pread f 0 10")
	a.MustReturn("EAGAIN", "open f rdwr,nonblock a")
	d.MustReturn("ok", "close f")

	t.Run("restarts as it was", func(t *testing.T) { // a nonvoter, whose log is in memory
		h[3].Kill()
		d.Kill()
		h[3].Start()
		d = actor.Start(t, h[3].LockMount)
		d.MustReturn(`"one"`, "open f rdonly a", "pread f 0 10")
		waitForRoles(t, h[3], 3, 1)
	})
	if t.Failed() {
		return
	}

	// The leader leaves. Its locks are released immediately, and another host becomes a voter.
	t.Run("leaves", func(t *testing.T) {
		leader := c.Leader()
		name, left := harness.HostName(leader), h[leader]
		rest := h[c.OtherHosts(leader)[0]]
		x := actor.Start(t, left.LockMount)
		x.MustReturn("ok", "open f rdwr,creat left", "write f one", "close f")
		x.Kill()

		if r := rest.RunScript(t, `LOCKFS_MOUNT=$M $BIN leave `+name, limit); r.Code == 0 {
			t.Errorf("another host has removed a living one without --force: %+v", r)
		}
		if r := left.RunScript(t, `LOCKFS_MOUNT=$M $BIN leave`, limit); r.Code != 0 {
			t.Fatalf("leave: %+v", r)
		}
		left.WaitExit(limit)
		waitForRoles(t, rest, 3, 0)
		if roles := rest.HostStatus(name); len(roles) > 0 {
			t.Errorf("the host that left is still listed: %v", roles)

		}
		y := actor.Start(t, rest.LockMount)
		y.MustReturn(`"one"`, "open f rdwr left", "pread f 0 10")
		y.MustReturn("1", "xattr left user.lockfs.valid")

		if r := left.MustRefuse(); !strings.Contains(r.Out, "--reset") {
			t.Errorf("a host that left starts again: %+v", r)
		}
		left.Start("--reset")
		waitForRoles(t, left, 3, 1)
		z := actor.Start(t, left.LockMount)
		waitForResult(t, z, "ok", "open f rdonly left")
		z.MustReturn(`"one"`, "pread f 0 10")
	})
	if t.Failed() {
		return
	}

	t.Run("removed", func(t *testing.T) { // an operator removes a dead host
		dead := c.OtherHosts(c.Leader())[0]
		if h[c.Leader()].HostStatus(harness.HostName(dead))["role"] != "voter" {
			dead = c.OtherHosts(c.Leader())[1]
		}
		name, rest := harness.HostName(dead), h[c.Leader()]
		jobs := h[dead].Shell(t)
		jobs.MustRun(`job() { STEP=$1 $BIN run --once-per month --retry-failed --keep-output $M/job sh -c 'eval "$STEP"'; }`)
		jobs.MustExit(3, `job 'echo no route to db; exit 3'`)
		jobs.MustRun(`job ": >$T/started; exec sleep 600" &>/dev/null &`)
		jobs.WaitUntil(`test -e $T/started`)

		h[dead].Kill()
		harness.WaitUntil(t, limit, "the operator's command succeeds", func() (string, bool) {
			r := rest.RunScript(t, `LOCKFS_MOUNT=$M $BIN leave `+name, limit)
			return r.Out, r.Code == 0
		})
		if roles := rest.HostStatus(name); len(roles) > 0 {
			t.Errorf("the removed host is still listed: %v", roles)
		}

		// The job's history and output outlive the removed host.
		history := regexp.MustCompile(` ` + name + ` +- +interrupted\n.* ` + name + ` +\d+s +failed \(exit 3\)\n`)
		harness.WaitUntil(t, limit, "the history has both runs of the removed host", func() (string, bool) {
			out := rest.MustRunScript(t, `$BIN jobs --history $M/job`)
			return out, history.MatchString(out)
		})
		rest.MustRunScript(t, `$BIN jobs --output $M/job | grep -x 'no route to db'`)

		waitForRoles(t, rest, 3, 0)
		if r := h[dead].MustRefuse(); !strings.Contains(r.Out, "removed") || !strings.Contains(r.Out, "--reset") {
			t.Errorf("a removed host starts again: %+v", r)
		}
		h[4].Start() // replaces the removed host
		waitForRoles(t, rest, 3, 1)
	})
	if t.Failed() {
		return
	}

	t.Run("moves", func(t *testing.T) {
		moved, before := 0, "" // index and address of a host that is still a member
		for _, moved = range c.OtherHosts(c.Leader()) {
			if before = h[c.Leader()].HostStatus(harness.HostName(moved))["address"]; before != "" {
				break
			}
		}

		d, name := h[moved], harness.HostName(moved)
		d.Kill()
		address := d.ChangeAddress(t)
		d.Start()
		harness.WaitUntil(t, limit, "the cluster knows the new address", func() (string, bool) {
			got := h[c.Leader()].HostStatus(name)["address"]
			return got, got != before && strings.HasPrefix(got, address)
		})
		x := actor.Start(t, d.LockMount)
		x.MustReturn("ok", "open f rdwr,creat a", "close f")
		waitForRoles(t, h[c.Leader()], 3, 1)
	})
}

// TestHostOfAnotherClusterIsRefused starts a member of one cluster with a --join address in a
// different cluster. The host must not join, and its log must say why.
func TestHostOfAnotherClusterIsRefused(t *testing.T) {
	t.Parallel()
	c := harness.PrepareCluster(t, harness.ClusterOptions{Hosts: 2, TTL: ttl})
	a, b := c.Hosts[0], c.Hosts[1]
	a.Start()
	x := actor.Start(t, a.LockMount)
	x.MustReturn("ok", "mkdir a")
	// Without --join, the host creates its own cluster.
	alone := harness.Prepare(t, harness.Options{Views: []string{"lock"}, Data: b.Dir + "/data"})
	alone.Start()
	alone.MustRunScript(t, `mkdir $M/b`)
	alone.Terminate()
	alone.WaitExit(limit)

	b.Launch() // with --join
	harness.WaitUntil(t, limit, "the log says why the host cannot join", func() (string, bool) {
		return b.Log(), strings.Contains(b.Log(), "another cluster") && strings.Contains(b.Log(), "--reset")
	})
	x.MustReturn("[a]", "list .")
	if n := countRoles(t, a); n["leader"] != 1 || len(n) != 1 {
		t.Errorf("the first cluster lists hosts of the other: %v", n)
	}
	b.Kill()
	b.Start("--reset")
	waitForResult(t, actor.Start(t, b.LockMount), "[a]", "list .")
	waitForRoles(t, a, 2, 0)
}

// TestSecondHostWithSameNameIsRefused starts a second host with the name of a member. It does not
// join, and its log says why.
func TestSecondHostWithSameNameIsRefused(t *testing.T) {
	t.Parallel()
	c := harness.PrepareCluster(t, harness.ClusterOptions{Hosts: 2, TTL: ttl})
	a, b := c.Hosts[0], c.Hosts[1]
	a.Start()
	b.Launch("--name", "a")
	harness.WaitUntil(t, limit, "the log says why the host cannot join", func() (string, bool) {
		return b.Log(), strings.Contains(b.Log(), "name a is taken") && strings.Contains(b.Log(), "--name")
	})
	if b.IsReady() {
		t.Error("the second host has joined")
	}
	b.Kill()
	b.Start("--name", "b")
	waitForRoles(t, a, 2, 0)
}
