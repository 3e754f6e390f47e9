package storage

import (
	"path/filepath"
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
)

// FormerCluster describes the cluster whose snapshot was restored into a data directory.
type FormerCluster struct {
	ID         string        `json:"id"`
	Addresses  []string      `json:"addresses"`             // of its hosts, starting with those that can vote
	SessionTTL time.Duration `json:"session-ttl"`           // the longest of its sessions
	WasRunning bool          `json:"was-running,omitempty"` // some of its hosts have responded since the restore
}

// maxFormerHosts limits FormerCluster.Addresses. The hosts that are left out cannot keep their
// leases without the voters.
const maxFormerHosts = 64

// defaultFormerTTL stands in for the sessions of a snapshot that has none. It is the daemon's default.
const defaultFormerTTL = 10 * time.Second

func describeFormerCluster(id string, view *state.View) *FormerCluster {
	var durable, others []string
	for h := range view.Hosts() {
		if h.Durable {
			durable = append(durable, h.Address)
		} else {
			others = append(others, h.Address)
		}
	}
	addresses := slices.Concat(durable, others)

	f := &FormerCluster{ID: id, Addresses: addresses[:min(len(addresses), maxFormerHosts)]}
	for s := range view.Sessions() {
		f.SessionTTL = max(f.SessionTTL, s.TTL)
	}
	if f.SessionTTL == 0 {
		f.SessionTTL = defaultFormerTTL
	}
	return f
}

// ReadMembership returns what a data directory still says about its host's cluster, even if it is
// damaged: the host's identity, and addresses of the other hosts. Either may be empty. The directory
// must be locked.
func ReadMembership(dir string) (id Identity, others []string) {
	if c, err := Verify(dir); err == nil && !c.InMemory() {
		// The stored addresses are not erased when the last other host leaves.
		if r, err := c.replayLog(filepath.Join(dir, logName)); err == nil && r.View.HostCount() > 0 {
			for h := range r.View.Hosts() {
				if h.ID != c.Identity.Host {
					others = append(others, h.Address)
				}
			}
			return c.Identity, others
		}
	}

	c := &Contents{values: map[string][]byte{}}
	_ = c.readStore(filepath.Join(dir, storeName)) // use whatever it has read
	if len(c.Roots) > 0 {
		return c.Identity, c.Roots
	}
	return c.Identity, c.Peers
}
