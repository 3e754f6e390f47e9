package harness

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/loopaddr"
)

// Cluster is a cluster of lockfs daemons on this machine. Each daemon has its own data directory,
// mounts and address. The hosts are named a, b, c and so on; host a creates the cluster.
type Cluster struct {
	Hosts   []*Daemon
	Network *Network // nil if the hosts use loopback addresses

	t       testing.TB
	options ClusterOptions
}

// ClusterOptions configures the hosts of a Cluster.
type ClusterOptions struct {
	Hosts   int           // number of hosts; default: 3
	Voters  int           // target number of voters; default: all hosts, up to the daemon's default
	TTL     time.Duration // session TTL; default: the daemon's
	Network bool          // give each host its own network namespace, so that it can be partitioned
	Views   []string      // mount views; default: lock
	// AwaitInit passes --join to every host, including the first, so that no cluster exists until
	// `lockfs init` runs.
	AwaitInit bool

	// HasOwnCredentials leaves it to Args to secure a Network. By default, its hosts share a secret.
	HasOwnCredentials bool
	// SharesSecret makes hosts on loopback addresses share a secret too.
	SharesSecret bool

	// Args returns extra command-line flags for a host. It may be nil.
	Args func(host int, address string) []string
}

// HostName returns the name of the host with the given index: "a" for 0, "b" for 1, and so on.
func HostName(host int) string { return string(rune('a' + host)) }

// PrepareCluster creates the directories of all hosts but does not start them. All daemons are
// killed at the end of the test.
func PrepareCluster(t testing.TB, o ClusterOptions) *Cluster {
	t.Helper()
	NeedMounts(t)

	if o.Hosts == 0 {
		o.Hosts = 3
	}
	if o.Views == nil {
		o.Views = []string{"lock"}
	}

	c := &Cluster{t: t, options: o}
	if o.Network {
		c.Network = NewNetwork(t, o.Hosts)
	}

	var credentials []string
	if o.SharesSecret || (o.Network && !o.HasOwnCredentials) {
		credentials = []string{"--secret-file", makeSecret(t)}
	}

	loopback := loopaddr.ReserveNet()
	addresses, gossip := make([]string, o.Hosts), make([]string, o.Hosts)
	for i := range o.Hosts {
		addresses[i] = fmt.Sprintf("%s.%d", loopback, i+1)
		if o.Network {
			addresses[i] = c.Network.Address(i)
		}
		gossip[i] = fmt.Sprintf("%s:%d", addresses[i], loopaddr.GossipPort)
	}

	for i := range o.Hosts {
		d := Options{Views: o.Views, Bind: fmt.Sprintf("%s:%d", addresses[i], loopaddr.Port)}
		d.Args = []string{"--name", HostName(i), "--gossip", gossip[i]}
		if o.TTL != 0 {
			d.Args = append(d.Args, "--session-ttl", o.TTL.String())
		}
		if i > 0 || o.AwaitInit {
			var others []string
			for j := range o.Hosts {
				if j != i {
					others = append(others, gossip[j])
				}
			}
			d.Args = append(d.Args, "--join", strings.Join(others, ","))
		}
		if o.Voters != 0 {
			d.Args = append(d.Args, "--voters", strconv.Itoa(o.Voters))
		}
		d.Args = append(d.Args, credentials...)
		if o.Args != nil {
			d.Args = append(d.Args, o.Args(i, addresses[i])...)
		}
		if o.Network {
			d.CommandPrefix = c.Network.CommandPrefix(i)
		}
		c.Hosts = append(c.Hosts, Prepare(t, d))
	}

	t.Cleanup(c.kill)
	return c
}

// makeSecret returns the path of a new file for --secret-file.
func makeSecret(t testing.TB) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "lockfs.secret")
	if out, err := exec.Command(Binary(), "keygen", path).CombinedOutput(); err != nil {
		t.Fatalf("lockfs keygen: %v\n%s", err, out)
	}
	return path
}

// StartCluster starts a cluster, and waits until all hosts are members and it has the target number
// of voters.
func StartCluster(t testing.TB, o ClusterOptions) *Cluster {
	t.Helper()
	c := PrepareCluster(t, o)
	for i, d := range c.Hosts {
		if i == 0 && o.Network {
			d.Launch("--allow-second-cluster") // or it would first listen for an existing cluster
		} else {
			d.Launch()
		}
	}
	for _, d := range c.Hosts {
		d.WaitReady(clusterTimeout)
	}
	c.WaitForMembers()
	return c
}

// kill sends SIGKILL to all daemons, including paused ones, without waiting. This is faster than
// letting each daemon's own cleanup shut it down gracefully in turn.
func (c *Cluster) kill() {
	for _, d := range c.Hosts {
		if d.cmd != nil && d.cmd.Process != nil {
			_ = d.cmd.Process.Kill() // it may have exited
		}
	}
}

// WaitForMembers waits until every running host reports a leader, at least the target number of
// voters, and at least as many members as there are running hosts.
func (c *Cluster) WaitForMembers() {
	c.t.Helper()
	var running []*Daemon
	for _, d := range c.Hosts {
		if d.IsRunning() {
			running = append(running, d)
		}
	}

	wantVoters := len(running)
	if c.options.Voters != 0 {
		wantVoters = min(wantVoters, c.options.Voters)
	}

	condition := fmt.Sprintf("%d members, %d of them voters, one the leader", len(running), wantVoters)
	for _, d := range running {
		WaitUntil(c.t, clusterTimeout, condition, func() (string, bool) {
			hosts := d.RunScript(c.t, `cd $M/.lockfs/hosts && grep -H . *`, 0).Out
			leaders, voters := strings.Count(hosts, ":role=leader\n"), strings.Count(hosts, ":role=voter\n")
			members := leaders + voters + strings.Count(hosts, ":role=nonvoter\n")
			if leaders == 1 && leaders+voters >= wantVoters && members >= len(running) {
				return "", true
			}
			return d.RunScript(c.t, `cat $M/.lockfs/status`, 0).Out + hosts, false
		})
	}
}

// Leader waits until all running hosts agree that one of them is the leader, and returns its index.
func (c *Cluster) Leader() int {
	c.t.Helper()
	leader := -1
	WaitUntil(c.t, clusterTimeout, "one leader that all hosts know", func() (string, bool) {
		var state strings.Builder
		leader = -1
		for i, d := range c.Hosts {
			if !d.IsRunning() {
				continue
			}
			status := d.Status()
			fmt.Fprintf(&state, "%s: role=%s leader=%s\n", HostName(i), status["role"], status["leader"])
			if status["role"] == "leader" {
				leader = i
			}
		}
		agreed := leader >= 0 && strings.Count(state.String(), "leader="+HostName(leader)+"\n") == strings.Count(state.String(), "\n")
		return state.String(), agreed
	})
	return leader
}

// OtherHosts returns the indexes of all hosts except the given one.
func (c *Cluster) OtherHosts(host int) []int {
	var others []int
	for i := range c.Hosts {
		if i != host {
			others = append(others, i)
		}
	}
	return others
}
