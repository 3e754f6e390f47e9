package storage

import (
	"crypto/rand"
	"encoding/hex"
	"os"
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
)

// Identity identifies the host that a data directory belongs to. It is created with the directory,
// and the host's ID never changes, although its name may. It also records the host's progress in
// creating or joining a cluster, so that after a crash the host neither creates a second cluster
// nor forgets the first.
type Identity struct {
	// Format is the highest format level that the log and snapshot may use: see
	// Directory.RaiseFormat.
	Format uint32 `json:"format"`
	// Cluster is the cluster's ID, assigned when the cluster is created. It is empty until the host
	// has a cluster.
	Cluster string    `json:"cluster"`
	Host    string    `json:"host"` // this host's Raft server ID
	Name    string    `json:"name"` // this host's name
	Created time.Time `json:"created"`
	Founded bool      `json:"founded"` // the log has its first entry
	Joined  bool      `json:"joined"`  // the host joined its cluster rather than creating it
	Left    bool      `json:"left"`    // the host left its cluster or was removed from it

	Transient bool `json:"transient,omitempty"` // the leader has listed the host as transient
	// ReplacedBy is the ID of the restored cluster that has replaced this one. If it is set, this
	// host is no longer a member, so the Left field is true too.
	ReplacedBy string `json:"replaced-by,omitempty"`
	// QuarantinedAt is the log index at which this host's state was found to differ from the
	// leader's. It is 0 unless the host is in quarantine.
	QuarantinedAt uint64 `json:"quarantined-at,omitempty"`

	// IsUnconfirmed means that the host created its cluster only because its data directory was
	// empty, which it also is after a loss. ClaimedBy is set once a host of another cluster has looked
	// for a member at this one's address. It is that host's IP address.
	IsUnconfirmed bool   `json:"unconfirmed,omitempty"`
	ClaimedBy     string `json:"claimed-by,omitempty"`
	// AwaitsCallers is set until such a host has given another cluster the time to call it.
	AwaitsCallers bool `json:"awaits-callers,omitempty"`
	// FormerCluster is set from a restore until the snapshot's cluster is found to have stopped. It
	// is never modified in place.
	FormerCluster *FormerCluster `json:"former-cluster,omitempty"`
	// ReplacedCluster takes over from FormerCluster after a restore with --replaces. It has the
	// addresses at which a host of that cluster may still return, and is never modified in place.
	ReplacedCluster *FormerCluster `json:"replaced-cluster,omitempty"`

	// Machine and Address are the machine's UUID and the host's address. They are recorded when the
	// host is admitted to the cluster and at each reload, and are empty if unknown.
	Machine string `json:"machine,omitempty"`
	Address string `json:"address,omitempty"`
}

// NewIdentity returns the identity of a new host, without a cluster.
func NewIdentity(name string) Identity {
	return Identity{Format: state.FirstLevel, Host: NewID(), Name: name, Created: time.Now().UTC()}
}

// SetNewCluster makes the host the founder of a new cluster with the given ID. A new cluster starts
// at the newest format level, because it has no hosts that run an older version.
func (id *Identity) SetNewCluster(cluster string) { id.Cluster, id.Format = cluster, state.NewestLevel }

// isComplete reports whether id has a format and a host ID, and a cluster ID if it needs one.
func (id *Identity) isComplete() bool {
	if id.Format < 1 || id.Host == "" {
		return false
	}
	needsCluster := id.Founded || id.Joined
	return !needsCluster || id.Cluster != ""
}

// NewID returns a random 128-bit ID in hex.
func NewID() string {
	var b [16]byte
	_, _ = rand.Read(b[:]) // it never fails
	return hex.EncodeToString(b[:])
}

// HostName chooses a host's name: the requested name if there is one, then the stored name, then
// the machine's hostname.
func HostName(asked, stored string) string {
	if asked != "" {
		return asked
	}
	if stored != "" {
		return stored
	}
	if name, err := os.Hostname(); err == nil && name != "" {
		return name
	}
	return "localhost"
}

// Stage is the state of a host's cluster membership.
type Stage uint8

// The stages, in the order that a host passes through them.
const (
	Waiting  Stage = iota // waiting to join a cluster, or for a request to create one
	Creating              // the cluster has an ID; its first log entry may be missing
	Member
	Removed
)

// Stage returns the stage that the host has reached.
func (id *Identity) Stage() Stage {
	switch {
	case id.Left:
		return Removed
	case id.Cluster == "":
		return Waiting
	case !id.Founded && !id.Joined:
		return Creating
	}
	return Member
}

// storedIdentity caches the on-disk identity, so that it can be read without locking.
type storedIdentity struct {
	current atomic.Pointer[Identity]
	mu      ioLock // held during a change
}

// change modifies the identity with the given callback, and publishes the result only once it is on
// disk.
func (i *storedIdentity) change(s *Store, change func(*Identity)) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	id := *i.current.Load()
	was := id
	change(&id)
	if id == was {
		return nil
	}
	if err := s.putJSON(bucketIdentity, keyIdentity, id); err != nil {
		return err
	}
	i.current.Store(&id)
	return nil
}
