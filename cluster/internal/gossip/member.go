package gossip

import (
	"cmp"
	"errors"
	"net"
	"slices"
	"strconv"

	"github.com/hashicorp/serf/serf"
)

// State is the state of a member according to the gossip.
type State uint8

const (
	Alive  State = iota
	Failed       // it does not answer
	Left         // it announced that it stops
)

// Member is a host as the gossip knows it.
type Member struct {
	ID             string // of the host
	Cluster        string // ID of its cluster; empty if it is not in one yet
	Name           string
	Address        string // TCP address for raft and forwarding
	Version        string // of the program
	MaxFormatLevel uint32 // newest format level that the program reads
	Durable        bool   // its log is on disk
	Vote           string // whether it should have a vote
	Zone           string // where it is
	Fence          string // what it can fence
	Witness        bool   // it serves no programs
	// DiskFull says that the disk with its data directory is full.
	DiskFull bool
	Gossip   string // ADDR:PORT of its gossip; only set by Members
	Secrets  string // names the secrets that it has; only set by Members
	State    State  // only set by Members
}

// tagsOf returns the serf tags of this host.
func (g *Gossip) tagsOf(m Member) map[string]string {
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
	if g.config.Secrets != "" {
		tags["secrets"] = g.config.Secrets
	}
	return tags
}

// diskFullTag is the value of the tag disk while the disk is full.
const diskFullTag = "full"

func memberOf(m serf.Member) Member {
	reads, err := strconv.ParseUint(m.Tags["reads"], 10, 32)
	if err != nil {
		reads = 1 // the first level: the program is older than this tag
	}
	return Member{
		ID: m.Name, Cluster: m.Tags["cluster"], Name: m.Tags["name"], Address: m.Tags["addr"], Version: m.Tags["version"], MaxFormatLevel: uint32(reads),
		Durable: m.Tags["durable"] == "true", DiskFull: m.Tags["disk"] == diskFullTag,
		Gossip: net.JoinHostPort(m.Addr.String(), strconv.Itoa(int(m.Port))), State: states[m.Status],
		Vote: m.Tags["vote"], Zone: m.Tags["zone"], Fence: m.Tags["fence"], Secrets: m.Tags["secrets"], Witness: m.Tags["witness"] == "true",
	}
}

var states = map[serf.MemberStatus]State{serf.StatusAlive: Alive, serf.StatusLeaving: Alive, serf.StatusLeft: Left,
	serf.StatusFailed: Failed}

// Members returns the other hosts, sorted by ID: those of this host's cluster, and those that are
// not in a cluster yet. If this host is not in a cluster yet and Config.Cluster is empty, it
// returns the hosts of all clusters.
func (g *Gossip) Members() []Member {
	self, known := g.self.Load(), g.serf.Members()
	all := slices.Grow([]Member(nil), max(len(known)-1, 0))
	for _, s := range known {
		m := memberOf(s)
		if m.ID == self.ID || s.Status == serf.StatusNone || g.isOtherCluster(m.Cluster) {
			continue
		}
		all = append(all, m)
	}
	slices.SortFunc(all, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
	return all[:min(len(all), maxMembers)]
}

// isOtherCluster reports whether a host with this cluster ID is of another cluster than this host
// is, or is going to be. A host without a cluster is of no other one.
func (g *Gossip) isOtherCluster(id string) bool {
	own := cmp.Or(g.self.Load().Cluster, g.config.Cluster)
	return id != "" && own != "" && id != own
}

var errOtherCluster = errors.New("it is of another cluster, and two clusters never merge")

// NotifyMerge implements serf.MergeDelegate. Serf calls it for a member that is reported alive, and
// for all members that another host knows, itself included. An error makes serf ignore them.
//
// A host that is not in a cluster yet may know hosts of several clusters. One acceptable member is
// enough here, because serf then asks about each member alone. A host that has just started knows
// no members yet.
func (g *Gossip) NotifyMerge(members []*serf.Member) error {
	if len(members) == 0 {
		return nil
	}
	for _, m := range members {
		if self := g.self.Load(); m.Name == self.ID && m.Tags["addr"] != self.Address {
			g.duplicate.Store(new(memberOf(*m)))
		}
	}
	for _, m := range members {
		if !g.isOtherCluster(m.Tags["cluster"]) {
			return nil
		}
	}
	if attempt := g.lastAttempt.Load(); attempt != nil && attempt.address == memberOf(*members[0]).Gossip {
		attempt.isForeign.Store(true)
	}
	return errOtherCluster
}
