package daemon

import (
	"os"

	"github.com/lockfs/lockfs/cluster"
	"github.com/lockfs/lockfs/cmd/internal/cert"
	"github.com/lockfs/lockfs/cmd/internal/settings"
	"github.com/lockfs/lockfs/lockd/state"
)

// membershipRequest asks for a Membership.
type membershipRequest struct{}

// Membership is what the daemon reports to `lockfs init`, `invite` and `join` through its socket.
// Including the secrets is safe: only root and the daemon's user can connect, and both can read the
// secret file anyway.
type Membership struct {
	PID      int
	HostID   string
	Cluster  string // the cluster ID; empty while the host waits to join one
	Level    uint32 // format level
	Witness  bool
	Tree     Tree
	Bind     string
	Peers    []cluster.Peer // this host comes first
	WaitsFor string         // why the host is not ready, and what to do; empty if it is ready
	Refusal  string         // why the other hosts refuse to admit this one
	// WrongCluster describes the mismatch if the host belongs to a different cluster than the one
	// specified by --join. Otherwise it is empty.
	WrongCluster string

	Secrets            cert.Secrets // nil without --secret-file
	HasOwnCertificates bool

	Setup      settings.Setup // the settings that a reload would read
	SetupError string         // why Setup could not be read
}

// Tree summarizes what a host would lose by discarding its data to join another cluster.
type Tree struct {
	Hosts int
	Names map[string]string // host names, by address
	Files int               // files and directories, excluding the root
	Locks int               // locks held or requested by processes on this host
}

// DescribeTree summarizes the given state. It does not fill in the Locks field.
func DescribeTree(v *state.View) Tree {
	nodes, _ := v.Counts()
	t := Tree{Hosts: v.HostCount(), Names: map[string]string{}, Files: int(max(nodes, 1) - 1)}
	for h := range v.Hosts() {
		t.Names[h.Address] = h.Name
	}
	return t
}

func (d *daemon) describeMembership() Membership {
	id, view := d.node.Identity(), d.host.View()
	m := Membership{
		PID: os.Getpid(), HostID: id.Host, Cluster: id.Cluster, Level: view.Level(), Tree: DescribeTree(view), Peers: d.node.Peers(),
		Bind: d.o.Bind, Refusal: d.node.Refusal(), Secrets: d.secrets, HasOwnCertificates: d.certificateExpiry != nil,
		Witness: d.o.Witness,
	}
	if text := d.node.WrongCluster(); text != "" {
		m.WrongCluster = wrongClusterPrefix + text
	}
	if id.Joined { // it may not have received the log yet
		m.Tree.Hosts = max(m.Tree.Hosts, 2)
	}
	m.Tree.Locks = d.host.Status().Locks

	if !d.isServing() || !d.node.IsReady() {
		m.WaitsFor = d.findStartBlocker().String()
	} else if err := d.Ready(); err != nil {
		m.WaitsFor = err.Error()
	}

	var err error
	m.Setup, err = settings.ReadSetupOf(os.Args[1:])
	if err != nil {
		m.SetupError = err.Error()
	}
	return m
}

// QueryMembership returns the Membership of the daemon that uses the data directory dir, or
// socket.ErrNoDaemon if no daemon is running.
func QueryMembership(dir string) (m Membership, err error) {
	err = queryDaemon(dir, request{Membership: &membershipRequest{}}, &m)
	return m, err
}
