package settings

import (
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/spf13/pflag"

	"github.com/lockfs/lockfs/cluster"
	"github.com/lockfs/lockfs/cmd/internal/cert"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/input"
)

// Network are the settings for the connections between hosts.
type Network struct {
	Bind        string // address for raft and forwarded proposals
	Advertise   string // address that other hosts connect to; empty: Bind
	Gossip      string // address for gossip (serf)
	Join        []string
	ClusterID   string // the only cluster that this host may belong to; empty: any
	Voters      int
	Spares      int
	RelayFanout int
	Vote        string
	Zone        string
	Witness     bool
	Transient   bool
	Reset       bool

	SecretFile    string
	TLS           cert.Files
	GossipKeyFile string
	Insecure      bool
}

// The default ports.
const (
	bindPort   = "7420"
	gossipPort = "7421"
)

func (n *Network) registerNetwork(f *pflag.FlagSet) {
	f.StringVar(&n.Bind, "bind", "127.0.0.1:"+bindPort, "listen for other hosts on `ADDR:PORT`; port 0 selects a free one")
	f.StringVar(&n.Advertise, "advertise", "", "other hosts connect to `ADDR:PORT` (default the address of --bind)")
	f.StringVar(&n.Gossip, "gossip", "",
		"find other hosts by gossip on `ADDR:PORT`, UDP and TCP (default the address of --bind, port "+gossipPort+")")
	f.StringSliceVar(&n.Join, "join", nil, "join the cluster of the hosts with the gossip addresses `ADDR[:PORT],...`; never create one")
	f.StringVar(&n.ClusterID, "cluster-id", "", "belong only to the cluster with this `ID`, and never create one; lockfs status shows it")
	f.IntVar(&n.Voters, "voters", 5, "let `N` hosts vote; odd, and the same on all hosts")
	f.IntVar(&n.Spares, "spares", cluster.DefaultSpares, "let `N` hosts without a vote get the log from the leader, and the others from relays")
	f.IntVar(&n.RelayFanout, "relay-fanout", cluster.DefaultRelayFanout, "pass the log on to at most `N` other hosts")
	f.StringVar(&n.Vote, "vote", string(cluster.VoteIfNeeded), "let this host vote never, if-needed or prefer: `WISH`")
	f.BoolVar(&n.Witness, "witness", false, "only vote and keep the log: mount nothing, and ignore mount points")
	f.BoolVar(&n.Transient, "transient", false,
		"let the cluster remove this host when it has been gone for 10 minutes, or a new host has its name; implies --vote never")
	f.StringVar(&n.Zone, "zone", "", "spread the votes over zones; this host is in `NAME`, as a rack or a building")
	f.StringVar(&n.SecretFile, "secret-file", "",
		"admit only hosts that have the secret in `FILE`, made by lockfs keygen; it replaces the next four flags")
	f.StringVar(&n.TLS.CA, "tls-ca", "", "certificate of the cluster's CA, in `FILE`; lockfs cert makes these three files")
	f.StringVar(&n.TLS.Cert, "tls-cert", "", "certificate of this host, in `FILE`")
	f.StringVar(&n.TLS.Key, "tls-key", "", "private key of --tls-cert, in `FILE`")
	f.StringVar(&n.GossipKeyFile, "gossip-key-file", "", "encrypt gossip with the key in `FILE`, made by lockfs keygen")
	f.BoolVar(&n.Insecure, "insecure", false,
		"admit other users and machines without a secret or certificates: anyone who can connect can then read and forge the hosts' messages")
	f.BoolVar(&n.Reset, "reset", false, "move the old data aside and start as a new host (only on the command line)")
}

// maxZone is how long the name of a zone may be. It has a place in the few hundred bytes by which
// gossip describes a host.
const maxZone = 32

var clusterIDPattern = regexp.MustCompile(`^[0-9a-f]{32}$`)

// isLoopback reports whether only this machine can connect to an address.
func isLoopback(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

// isUnspecified reports whether an address stands for all interfaces, as 0.0.0.0 does, so that no
// other host can connect to it.
func isUnspecified(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	ip := net.ParseIP(host)
	return host == "" || ip != nil && ip.IsUnspecified()
}

// addressFault says what is wrong with ADDR:PORT, or returns "".
func addressFault(address string) string {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return "expected ADDR:PORT"
	}
	if err := input.CheckHost(host); err != nil && host != "" {
		return "expected ADDR:PORT: " + err.Error()
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return "expected ADDR:PORT with a port up to 65535"
	}
	return ""
}

// withPort adds a port to an IP address or a name that has none. It returns any other text without
// the blanks around it.
func withPort(address, port string) string {
	address = strings.TrimSpace(address)
	if host := strings.Trim(address, "[]"); input.CheckHost(host) == nil {
		return net.JoinHostPort(host, port)
	}
	return address
}

// completeNetwork fills in the default addresses, checks all of them, and refuses ports that are
// open without protection.
func (o *Options) completeNetwork() error {
	n := &o.Network
	n.Bind, n.Gossip, n.Vote = withPort(n.Bind, bindPort), withPort(n.Gossip, gossipPort), strings.ToLower(n.Vote)
	if _, port, err := net.SplitHostPort(n.Bind); err == nil {
		n.Advertise = withPort(n.Advertise, port)
	}
	if n.Gossip == "" && addressFault(n.Bind) == "" {
		host, port, _ := net.SplitHostPort(n.Bind)
		if port != "0" {
			port = gossipPort
		}
		n.Gossip = net.JoinHostPort(host, port)
	}
	for _, a := range []struct{ flag, value string }{{"bind", n.Bind}, {"gossip", n.Gossip}, {"advertise", n.Advertise}} {
		if a.value == "" && a.flag == "advertise" {
			continue
		}
		if what := addressFault(a.value); what != "" {
			return o.settingError(a.flag, a.value, "%s", what)
		}
	}
	switch {
	case n.Advertise == "" && isUnspecified(n.Bind):
		return o.settingError("bind", n.Bind,
			"other hosts cannot connect to this address: give one that they can connect to with --advertise ADDR:PORT")
	case n.Advertise != "" && isUnspecified(n.Advertise):
		return o.settingError("advertise", n.Advertise, "other hosts cannot connect to this address: give one that they can connect to")
	case n.Advertise != "" && strings.HasSuffix(n.Advertise, ":0"):
		return o.settingError("advertise", n.Advertise, "give the port that other hosts connect to")
	case n.ClusterID != "" && !clusterIDPattern.MatchString(n.ClusterID):
		return o.settingError("cluster-id", n.ClusterID, "expected the 32 characters of the line cluster in lockfs status")
	case n.Voters%2 == 0:
		return o.settingError("voters", strconv.Itoa(n.Voters),
			"expected an odd number: one voter more than an odd number does not survive more failures")
	case !slices.Contains([]cluster.VoteWish{cluster.VoteNever, cluster.VoteIfNeeded, cluster.VotePrefer}, cluster.VoteWish(n.Vote)):
		return o.settingError("vote", n.Vote, "expected never, if-needed or prefer")
	case n.Transient && (n.Witness || n.Vote == string(cluster.VotePrefer)):
		return o.settingError("transient", "true", "a transient host does not vote: remove this setting, or witness and vote")
	case n.Witness && n.Vote == string(cluster.VoteNever):
		return o.settingError("vote", n.Vote, "a witness is there to vote: remove this setting or witness")
	case len(n.Zone) > maxZone || strings.ContainsFunc(n.Zone, func(r rune) bool { return !unicode.IsPrint(r) || r == ' ' }):
		return o.settingError("zone", n.Zone, "expected a name of at most %d bytes without blanks", maxZone)
	}
	if n.Transient {
		n.Vote = string(cluster.VoteNever)
	}
	if err := o.completeJoin(); err != nil {
		return err
	}
	return o.checkNetworkSecurity()
}

// completeJoin adds the default port to the addresses of --join.
func (o *Options) completeJoin() error {
	addresses := input.List(o.Join)
	// without an address this host would create a cluster
	if len(addresses) == 0 && len(o.Join) > 0 {
		addresses = []string{""}
	}
	o.Join = addresses
	for i, a := range o.Join {
		address := withPort(a, gossipPort)
		if addressFault(address) != "" || isUnspecified(address) || strings.HasSuffix(address, ":0") {
			return o.settingError("join", a, "expected ADDR or ADDR:PORT, the --gossip of other hosts, separated by commas")
		}
		o.Join[i] = address
	}
	return nil
}

// checkNetworkSecurity refuses an address that other machines can connect to without TLS or a
// gossip key, unless --insecure is given. A secret provides both.
func (o *Options) checkNetworkSecurity() error {
	given, missing := 0, ""
	for _, f := range []struct{ flag, value string }{{"tls-ca", o.TLS.CA}, {"tls-cert", o.TLS.Cert}, {"tls-key", o.TLS.Key}} {
		if f.value != "" {
			given++
		} else {
			missing = "--" + f.flag
		}
	}
	if given != 0 && given != 3 {
		return exit.Usagef("mount", "%s is missing: --tls-ca, --tls-cert and --tls-key go together", missing)
	}
	if o.Insecure || o.SecretFile != "" {
		return nil
	}
	const insecure = "make a secret with lockfs keygen (--secret-file), or %s, or give --insecure if all hosts on that network are trusted"
	switch {
	case given == 0 && !isLoopback(o.Bind):
		return o.settingError("bind", o.Bind,
			"it is not a loopback address, and without TLS anyone who can connect to it can take, break and read locks: "+
				insecure, "certificates with lockfs cert (--tls-ca, --tls-cert, --tls-key)")
	case o.GossipKeyFile == "" && !isLoopback(o.Gossip):
		return o.settingError("gossip", o.Gossip,
			"it is not a loopback address, and without a key anyone who can connect to it can pose as a host: "+
				insecure, "a key with lockfs keygen (--gossip-key-file)")
	}
	return nil
}

// dialedHost returns the host that other hosts connect to: that of --advertise as it is given, else
// the IP address of --bind.
func (o *Options) dialedHost() (string, error) {
	if o.Advertise != "" {
		host, _, err := net.SplitHostPort(o.Advertise)
		return host, err
	}
	a, err := net.ResolveTCPAddr("tcp", o.Bind)
	if err != nil {
		return "", &exit.Error{Op: "mount", Path: "--bind " + o.Bind, What: err.Error(), Do: "give an address of this host", Code: addressErrorCode(err)}
	}
	return a.IP.String(), nil
}
