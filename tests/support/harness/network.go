package harness

import (
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

// Network is a virtual network: a bridge, and one network namespace per host with a link to the
// bridge. Only networking is isolated, so the mounts of a daemon in such a namespace are visible to
// the whole test.
//
// The namespaces are anonymous, so they cannot be left behind. Each is kept alive by a process that
// exits when the test ends.
type Network struct {
	t         testing.TB
	bridgePID int   // process that keeps the bridge's namespace alive
	hostPIDs  []int // processes that keep the hosts' namespaces alive
}

// NewNetwork creates a network for the given number of hosts. It is removed at the end of the test.
func NewNetwork(t testing.TB, hosts int) *Network {
	t.Helper()
	fixture.NeedNamespaces(t)
	n := &Network{t: t, bridgePID: startNetworkNamespace(t)}
	n.runIP(n.bridgePID, "link add name br0 type bridge")
	n.runIP(n.bridgePID, "link set br0 up")
	for i := range hosts {
		pid := startNetworkNamespace(t)
		n.hostPIDs = append(n.hostPIDs, pid)
		n.runIP(n.bridgePID, fmt.Sprintf("link add %s type veth peer name eth0 netns %d", linkName(i), pid))
		n.runIP(n.bridgePID, fmt.Sprintf("link set %s master br0 up", linkName(i)))
		n.runIP(pid, "link set lo up")
		n.runIP(pid, "address add "+n.Address(i)+"/24 dev eth0")
		n.runIP(pid, "link set eth0 up")
	}
	return n
}

// linkName returns the name of the bridge's end of a host's link.
func linkName(host int) string { return "host" + strconv.Itoa(host) }

// startNetworkNamespace starts a process in a new network namespace. The process exits when its
// standard input is closed.
func startNetworkNamespace(t testing.TB) (pid int) {
	t.Helper()
	cmd := exec.Command("unshare", "--net", "sh", "-c", "echo ready; exec cat")
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}

	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = stdin.Close()
		if err := cmd.Wait(); err != nil {
			t.Errorf("the process of a network namespace: %v", err)
		}
	})

	if _, err := stdout.Read(make([]byte, 16)); err != nil {
		t.Fatalf("cannot create a network namespace: %v", err)
	}
	return cmd.Process.Pid
}

// CommandPrefix returns a command that runs its arguments in a host's namespace.
func (n *Network) CommandPrefix(host int) []string { return inNamespace(n.hostPIDs[host]) }

func inNamespace(pid int) []string {
	return []string{"nsenter", "--net=/proc/" + strconv.Itoa(pid) + "/ns/net", "--"}
}

// Address returns the IP address of a host.
func (n *Network) Address(host int) string { return fmt.Sprintf("10.77.0.%d", host+1) }

// CutLink partitions a host by taking its link down.
func (n *Network) CutLink(host int) {
	n.t.Helper()
	n.runIP(n.bridgePID, "link set "+linkName(host)+" down")
}

// RestoreLink brings a host's link back up after CutLink.
func (n *Network) RestoreLink(host int) {
	n.t.Helper()
	n.runIP(n.bridgePID, "link set "+linkName(host)+" up")
}

// CutPort drops the packets that other hosts send to the given TCP port of host. That host can
// still connect to the same port on the other hosts.
func (n *Network) CutPort(host, port int) {
	n.t.Helper()
	n.changePortRules("add", host, port)
}

// RestorePort undoes CutPort.
func (n *Network) RestorePort(host, port int) {
	n.t.Helper()
	n.changePortRules("del", host, port)
}

func (n *Network) changePortRules(verb string, host, port int) {
	n.t.Helper()
	for i, pid := range n.hostPIDs {
		if i != host {
			n.runIP(pid, fmt.Sprintf("rule %s to %s ipproto tcp dport %d blackhole", verb, n.Address(host), port))
		}
	}
}

// LimitRate limits a host's inbound bandwidth, in kilobits per second. Outbound traffic is not
// limited.
func (n *Network) LimitRate(host, kilobits int) {
	n.t.Helper()
	n.run(n.bridgePID, fmt.Sprintf("tc qdisc replace dev %s root tbf rate %dkbit burst 16kb latency 400ms", linkName(host), kilobits))
}

// runIP runs ip(8) in the network namespace of process pid.
func (n *Network) runIP(pid int, args string) {
	n.t.Helper()
	n.run(pid, "ip "+args)
}

// run splits command at white space and runs it in the network namespace of process pid.
func (n *Network) run(pid int, command string) {
	n.t.Helper()
	fixture.NeedProgramsOf(n.t, command)
	args := append(inNamespace(pid), strings.Fields(command)...)
	cmd := exec.Command(args[0], args[1:]...)
	cmd.WaitDelay = time.Second
	if out, err := cmd.CombinedOutput(); err != nil {
		n.t.Fatalf("%s: %v\n%s", command, err, out)
	}
}
