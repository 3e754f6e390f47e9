package gossip

import (
	"cmp"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strconv"

	"github.com/hashicorp/serf/serf"
)

// State is the state of a host according to the gossip.
type State uint8

const (
	Alive  State = iota
	Failed       // not responding
	Left         // announced that it is shutting down
)

// A HostDescription is what gossip publishes about a host, which need not be a member of a cluster.
type HostDescription struct {
	ID             string // host ID
	Cluster        string // ID of its cluster; empty if it is not in one yet
	Name           string
	Address        string // TCP address for raft and forwarding
	Version        string // lockfs version
	MaxFormatLevel uint32 // newest format level that the host supports
	Durable        bool   // its log is on disk
	Vote           string // its vote preference
	Zone           string // its failure domain
	Fence          string // its fencing capability
	Witness        bool   // it only votes, and serves no programs
	// DiskFull is set if the disk that holds the host's data directory is full.
	DiskFull bool
	DiskSlow bool   // that disk has recently been slow
	Gossip   string // gossip ADDR:PORT; only set by Hosts
	Secrets  string // identifies the host's shared secrets; only set by Hosts
	State    State  // only set by Hosts
}

// tagsOf encodes m, the description of this host, as serf tags.
func (g *Gossip) tagsOf(m HostDescription) map[string]string {
	tags := map[string]string{
		"cluster": m.Cluster, "name": m.Name, "addr": m.Address, "version": m.Version, "durable": strconv.FormatBool(m.Durable),
		"reads": strconv.FormatUint(uint64(m.MaxFormatLevel), 10), "vote": m.Vote, "zone": m.Zone, "fence": m.Fence,
	}
	if m.Witness {
		tags["witness"] = "true"
	}
	if m.DiskFull {
		tags["disk"] = diskFullTag
	}
	if m.DiskSlow {
		tags["slow"] = "true"
	}
	if g.config.Secrets != "" {
		tags["secrets"] = g.config.Secrets
	}
	return tags
}

// diskFullTag is the value of the "disk" tag while the host's disk is full.
const diskFullTag = "full"

func descriptionOf(m serf.Member) HostDescription {
	reads, _ := strconv.ParseUint(m.Tags["reads"], 10, 32) // 0 if the tag is missing
	return HostDescription{
		ID: m.Name, Cluster: m.Tags["cluster"], Name: m.Tags["name"], Address: m.Tags["addr"], Version: m.Tags["version"], MaxFormatLevel: uint32(reads),
		Durable: m.Tags["durable"] == "true", DiskFull: m.Tags["disk"] == diskFullTag, DiskSlow: m.Tags["slow"] == "true",
		Gossip: net.JoinHostPort(m.Addr.String(), strconv.Itoa(int(m.Port))), State: states[m.Status],
		Vote: m.Tags["vote"], Zone: m.Tags["zone"], Fence: m.Tags["fence"], Secrets: m.Tags["secrets"], Witness: m.Tags["witness"] == "true",
	}
}

var states = map[serf.MemberStatus]State{serf.StatusAlive: Alive, serf.StatusLeaving: Alive, serf.StatusLeft: Left,
	serf.StatusFailed: Failed}

// Hosts returns the hosts that gossip has found, except this one, sorted by ID. It omits members
// of other clusters, but includes hosts that have not joined a cluster yet.
//
// If this host has not joined a cluster either, and Config.Cluster is empty, the result includes
// members of all clusters.
func (g *Gossip) Hosts() []HostDescription {
	self, known := g.self.Load(), g.serf.Members()
	all := slices.Grow([]HostDescription(nil), max(len(known)-1, 0))
	for _, s := range known {
		m := descriptionOf(s)
		if m.ID == self.ID || s.Status == serf.StatusNone || g.isOtherCluster(m.Cluster) {
			continue
		}
		all = append(all, m)
	}
	slices.SortFunc(all, func(a, b HostDescription) int { return cmp.Compare(a.ID, b.ID) })
	return all[:min(len(all), maxHosts)]
}

// isOtherCluster reports whether id names a cluster other than the one that this host belongs to or
// is configured to join. It returns false if either side has no cluster.
func (g *Gossip) isOtherCluster(id string) bool {
	own := cmp.Or(g.self.Load().Cluster, g.config.Cluster)
	return id != "" && own != "" && id != own
}

var errOtherCluster = errors.New("it is of another cluster, and two clusters never merge")

// NotifyMerge implements serf.MergeDelegate to keep members of other clusters out of the gossip
// pool. An error makes serf ignore all the given members.
//
// When two hosts exchange member lists, serf passes the peer's whole list. That list includes the
// peer itself, but is empty if the peer has just started. It can also mix several clusters if the
// peer has not joined one yet. NotifyMerge therefore rejects a list only if every member belongs to
// another cluster.
//
// This is safe because serf also calls NotifyMerge for each individual member that is reported
// alive, including those in an accepted list.
func (g *Gossip) NotifyMerge(members []*serf.Member) error {
	if len(members) == 0 {
		return nil
	}

	for _, m := range members {
		if self := g.self.Load(); m.Name == self.ID && m.Tags["addr"] != self.Address {
			g.duplicate.Store(new(descriptionOf(*m)))
		}
	}

	for _, m := range members {
		if !g.isOtherCluster(m.Tags["cluster"]) {
			return nil
		}
	}

	if attempt := g.lastAttempt.Load(); attempt != nil && attempt.address == descriptionOf(*members[0]).Gossip {
		attempt.isForeign.Store(true)
	}
	if len(members) > 1 {
		g.reportOtherCluster(members)
	}
	return errOtherCluster
}

// reportOtherCluster calls OnOtherCluster. The list may include an earlier host at this one's address.
func (g *Gossip) reportOtherCluster(members []*serf.Member) {
	for _, m := range members {
		ip, isValid := netip.AddrFromSlice(m.Addr)
		isOwnAddress := m.Addr.Equal(g.advertise) && int(m.Port) == g.port
		if g.OnOtherCluster != nil && isValid && !isOwnAddress {
			g.OnOtherCluster(ip.Unmap())
			return
		}
	}
}
