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

// Membership is what a daemon tells lockfs init, invite and join through the socket in its data
// directory. Only root and the daemon's own user can connect there, and both can read the secret's
// file too.
type Membership struct {
	PID      int
	HostID   string
	Cluster  string // ID; empty: the host waits to join one
	Level    uint32 // format level
	Witness  bool
	Tree     Tree
	Bind     string
	Peers    []cluster.Peer // this host comes first
	WaitsFor string         // why the host is not ready, and what to do; empty: it is
	Refusal  string         // why other hosts do not admit it
	// why its cluster is not the one of its --join; empty: it is
	WrongCluster string

	Secrets            cert.Secrets // nil without --secret-file
	HasOwnCertificates bool

	Setup      settings.Setup // that a reload would read
	SetupError string         // why there is none
}

// Tree says how much a host would give up with its data.
type Tree struct {
	Hosts int
	Names map[string]string // of the hosts, by their addresses
	Files int               // and directories, without the top one
	Locks int               // that processes of this host hold or request
}

// DescribeTree returns the Tree of a state.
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
	if id.Joined { // its log may be on the way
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

// QueryMembership asks the daemon that uses a data directory. It returns socket.ErrNoDaemon if there
// is none.
func QueryMembership(dir string) (m Membership, err error) {
	err = queryDaemon(dir, request{Membership: &membershipRequest{}}, &m)
	return m, err
}
