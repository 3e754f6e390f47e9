package settings

import (
	"net"
	"os"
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

// Network holds the settings for cluster membership and for connections between hosts.
type Network struct {
	Bind        string // address for raft and forwarded proposals
	Advertise   string // address that other hosts connect to; defaults to Bind
	Gossip      string // address for gossip (serf)
	Join        []string
	ClusterID   string // if set, the only cluster that this host may belong to
	Voters      int
	Spares      int
	RelayFanout int
	Vote        string
	Zone        string
	Witness     bool
	Transient   bool
	Reset       bool
	Moved       string

	AllowSecondCluster bool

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
	f.StringVar(&n.Bind, "bind", "127.0.0.1:"+bindPort, "listen for other hosts on `ADDR:PORT`; port 0 picks a free port")
	f.StringVar(&n.Advertise, "advertise", "", "tell other hosts to connect to `ADDR:PORT` (default: the --bind address)")
	f.StringVar(&n.Gossip, "gossip", "",
		"discover other hosts by gossip on `ADDR:PORT`, UDP and TCP (default: the --bind address, port "+gossipPort+")")
	f.StringSliceVar(&n.Join, "join", nil, "join the cluster at the gossip addresses `ADDR[:PORT],...`, and never create one")
	f.StringVar(&n.ClusterID, "cluster-id", "", "join only the cluster with this `ID` (see lockfs status), and never create one")
	f.IntVar(&n.Voters, "voters", 5, "use `N` voters; must be odd and the same on all hosts")
	f.IntVar(&n.Spares, "spares", cluster.DefaultSpares, "let `N` nonvoters replicate the log directly from the leader; the rest use relays")
	f.IntVar(&n.RelayFanout, "relay-fanout", cluster.DefaultRelayFanout, "relay the log to at most `N` other hosts")
	f.StringVar(&n.Vote, "vote", string(cluster.VoteIfNeeded), "this host's `PREFERENCE` for being a voter: never, if-needed or prefer")
	f.BoolVar(&n.Witness, "witness", false, "only vote and store the log; mount points are ignored")
	f.BoolVar(&n.Transient, "transient", false,
		"let the cluster remove this host once it has been gone for 10 minutes or a new host takes its name; implies --vote never")
	f.StringVar(&n.Zone, "zone", "", "place this host in the zone `NAME`, such as a rack or building; voters are spread across zones")
	f.StringVar(&n.SecretFile, "secret-file", "",
		"admit only hosts that have the secret in `FILE` (see lockfs keygen); replaces certificates and --gossip-key-file")
	f.StringVar(&n.TLS.CA, "tls-ca", "", "read the cluster's CA certificate from `FILE`; lockfs cert creates this and the next two files")
	f.StringVar(&n.TLS.Cert, "tls-cert", "", "read this host's certificate from `FILE`")
	f.StringVar(&n.TLS.Key, "tls-key", "", "read the private key for --tls-cert from `FILE`")
	f.StringVar(&n.GossipKeyFile, "gossip-key-file", "", "encrypt gossip with the key in `FILE` (see lockfs keygen)")
	f.BoolVar(&n.Insecure, "insecure", false,
		"admit other users and machines without a secret or certificates; anyone who can connect can then read and forge cluster traffic")
	f.StringVar(&n.Moved, "moved", "",
		"confirm that this voter was moved to the machine with this `UUID` and that the original is gone for good; \"always\" trusts any machine")
	f.BoolVar(&n.Reset, "reset", false, "move the old data aside and start as a new host (command line only)")
	f.BoolVar(&n.AllowSecondCluster, cluster.AllowSecondClusterFlag, false,
		"start a new or restored cluster although another one may grant the same locks (command line only)")
}

// maxZone is the maximum length of a zone name, which has to fit in the few hundred bytes of
// metadata that gossip carries per host.
const maxZone = 32

var clusterIDPattern = regexp.MustCompile(`^[0-9a-f]{32}$`)

var uuidPattern = regexp.MustCompile(`^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

const machineUUIDFile = "/sys/class/dmi/id/product_uuid"

// machineUUID returns the UUID that the firmware or hypervisor has given this machine, or "" if
// there is none. Only root can read it.
func machineUUID() string {
	text, _ := os.ReadFile(machineUUIDFile)
	if uuid := strings.ToLower(strings.TrimSpace(string(text))); uuidPattern.MatchString(uuid) {
		return uuid
	}
	return ""
}

// isLoopback reports whether only this machine can connect to an address.
func isLoopback(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	ip := net.ParseIP(host)
	return host == "localhost" || (ip != nil && ip.IsLoopback())
}

// isUnspecified reports whether address is a wildcard such as 0.0.0.0, which other hosts cannot
// connect to.
func isUnspecified(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	ip := net.ParseIP(host)
	return host == "" || (ip != nil && ip.IsUnspecified())
}

// describeAddressError describes what is wrong with an ADDR:PORT address, or returns "" if it is
// valid.
func describeAddressError(address string) string {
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

// withPort appends port to a bare IP address or host name. It returns anything else unchanged,
// apart from trimming whitespace.
func withPort(address, port string) string {
	address = strings.TrimSpace(address)
	if host := strings.Trim(address, "[]"); input.CheckHost(host) == nil {
		return net.JoinHostPort(host, port)
	}
	return address
}

// completeNetwork fills in the default addresses and validates the network settings. It refuses to
// listen on a non-loopback address without authentication, unless --insecure is set.
func (o *Options) completeNetwork() error {
	n := &o.Network
	n.Bind = withPort(n.Bind, bindPort)
	n.Gossip = withPort(n.Gossip, gossipPort)
	n.Vote = strings.ToLower(n.Vote)
	n.Moved = strings.ToLower(strings.TrimSpace(n.Moved))
	if _, port, err := net.SplitHostPort(n.Bind); err == nil {
		n.Advertise = withPort(n.Advertise, port)
	}
	if n.Gossip == "" && describeAddressError(n.Bind) == "" {
		host, port, _ := net.SplitHostPort(n.Bind)
		if port != "0" {
			port = gossipPort
		}
		n.Gossip = net.JoinHostPort(host, port)
	}

	if err := o.checkNetworkValues(); err != nil {
		return err
	}

	if n.Transient {
		n.Vote = string(cluster.VoteNever)
	}
	if err := o.completeJoin(); err != nil {
		return err
	}
	return o.checkNetworkSecurity()
}

// checkNetworkValues rejects network settings that are malformed or contradict each other.
func (o *Options) checkNetworkValues() error {
	n := &o.Network
	for _, a := range []struct{ flag, value string }{{"bind", n.Bind}, {"gossip", n.Gossip}, {"advertise", n.Advertise}} {
		if a.value == "" && a.flag == "advertise" {
			continue
		}
		if what := describeAddressError(a.value); what != "" {
			return o.settingError(a.flag, a.value, "%s", what)
		}
	}

	switch {
	case n.Advertise == "" && isUnspecified(n.Bind):
		return o.settingError("bind", n.Bind,
			"other hosts cannot connect to this address: pass one that they can reach with --advertise ADDR:PORT")
	case n.Advertise != "" && isUnspecified(n.Advertise):
		return o.settingError("advertise", n.Advertise, "other hosts cannot connect to this address: use one that they can reach")
	case n.Advertise != "" && strings.HasSuffix(n.Advertise, ":0"):
		return o.settingError("advertise", n.Advertise, "specify the port that other hosts connect to")
	case n.ClusterID != "" && !clusterIDPattern.MatchString(n.ClusterID):
		return o.settingError("cluster-id", n.ClusterID, "expected the 32-character ID from the cluster line of lockfs status")
	case n.Moved != "" && n.Moved != cluster.MovedAlways && !uuidPattern.MatchString(n.Moved):
		return o.settingError("moved", n.Moved, "expected always, or this machine's UUID from "+machineUUIDFile)
	case n.Voters%2 == 0:
		return o.settingError("voters", strconv.Itoa(n.Voters),
			"expected an odd number: an even number of voters tolerates no more failures than one voter fewer")
	case !slices.Contains([]cluster.VotePreference{cluster.VoteNever, cluster.VoteIfNeeded, cluster.VotePrefer}, cluster.VotePreference(n.Vote)):
		return o.settingError("vote", n.Vote, "expected never, if-needed or prefer")
	case n.Transient && (n.Witness || n.Vote == string(cluster.VotePrefer)):
		return o.settingError("transient", "true", "a transient host does not vote: remove this setting, or the witness and vote settings")
	case n.Witness && n.Vote == string(cluster.VoteNever):
		return o.settingError("vote", n.Vote, "a witness must vote: remove this setting or the witness setting")
	case len(n.Zone) > maxZone || strings.ContainsFunc(n.Zone, func(r rune) bool { return !unicode.IsPrint(r) || r == ' ' }):
		return o.settingError("zone", n.Zone, "expected a name of at most %d bytes without spaces", maxZone)
	}
	return nil
}

// completeJoin validates the --join addresses and adds the default gossip port to them.
func (o *Options) completeJoin() error {
	addresses := input.List(o.Join)
	// Reject a blank --join. Treating it as unset would make this host create its own cluster.
	if len(addresses) == 0 && len(o.Join) > 0 {
		addresses = []string{""}
	}
	o.Join = addresses
	for i, a := range o.Join {
		address := withPort(a, gossipPort)
		if describeAddressError(address) != "" || isUnspecified(address) || strings.HasSuffix(address, ":0") {
			return o.settingError("join", a, "expected ADDR or ADDR:PORT, the other hosts' --gossip addresses, separated by commas")
		}
		o.Join[i] = address
	}
	return nil
}

// checkNetworkSecurity rejects a non-loopback --bind without TLS, and a non-loopback --gossip
// without a gossip key, unless --insecure is set. Setting --secret-file satisfies both checks,
// because the TLS certificates and the gossip key are derived from the secret.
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
		return exit.Usagef("mount", "%s is missing: --tls-ca, --tls-cert and --tls-key must be used together", missing)
	}

	if o.Insecure || o.SecretFile != "" {
		return nil
	}
	const insecure = "make a secret with lockfs keygen (--secret-file), or %s, or pass --insecure if all hosts on that network are trusted"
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

// dialedHost returns the host name or IP address that other hosts connect to: the host part of
// --advertise if it is set, and otherwise the resolved --bind address.
func (o *Options) dialedHost() (string, error) {
	if o.Advertise != "" {
		host, _, err := net.SplitHostPort(o.Advertise)
		return host, err
	}
	a, err := net.ResolveTCPAddr("tcp", o.Bind)
	if err != nil {
		return "", &exit.Error{Op: "mount", Path: "--bind " + o.Bind, What: err.Error(), Do: "use an address of this host", Code: addressErrorCode(err)}
	}
	return a.IP.String(), nil
}
