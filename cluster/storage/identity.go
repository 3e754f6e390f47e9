package storage

import (
	"crypto/rand"
	"encoding/hex"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
)

// Identity says which host a data directory belongs to. It is made with the directory and kept;
// only the name may change. It also records how far the host has come with its cluster, so that
// after a crash the host neither creates a second cluster nor forgets the first one.
type Identity struct {
	// highest format level that the log and the snapshot may have, see Directory.RaiseFormat
	Format uint32 `json:"format"`
	// ID of the cluster, made when the cluster is created; empty: there is none yet
	Cluster string    `json:"cluster"`
	Host    string    `json:"host"` // ID of this host in raft
	Name    string    `json:"name"` // name of this host
	Created time.Time `json:"created"`
	Founded bool      `json:"founded"` // the log has its first entry
	Joined  bool      `json:"joined"`  // the host joined its cluster and did not create it
	Left    bool      `json:"left"`    // the host left its cluster or was removed from it

	Transient bool `json:"transient,omitempty"` // the leader has listed the host as transient
	// ID of the restored cluster that has replaced this one; Left is then set too
	ReplacedBy string `json:"replaced-by,omitempty"`

	// The machine's UUID and the host's address at the last admission or reload. Empty: unknown.
	Machine string `json:"machine,omitempty"`
	Address string `json:"address,omitempty"`
}

// NewIdentity returns the identity of a new host, without a cluster.
func NewIdentity(name string) Identity {
	return Identity{Format: state.FirstLevel, Host: NewID(), Name: name, Created: time.Now().UTC()}
}

// SetNewCluster makes the host the first one of a new cluster with this ID. That cluster has the
// newest format level from its beginning, because it never had a host with an older program.
func (id *Identity) SetNewCluster(cluster string) { id.Cluster, id.Format = cluster, state.NewestLevel }

// NewID returns a random ID of 128 bits in hex.
func NewID() string {
	var b [16]byte
	_, _ = rand.Read(b[:]) // it never fails
	return hex.EncodeToString(b[:])
}

// lineageDigits is the number of digits that a cluster's ID takes from the end of the ID of the
// cluster that it replaces. Every version exchanges cluster IDs when it connects.
const lineageDigits = 16

// Replaces reports whether the cluster with the ID successor was restored to replace the other one.
func Replaces(successor, cluster string) bool {
	return len(successor) > lineageDigits && strings.HasSuffix(cluster, successor[:lineageDigits])
}

// HostName returns the name for a host: the one asked for, else the stored one, else the machine's.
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

// Stage is how far a host has come with its cluster.
type Stage uint8

// The stages, in their order.
const (
	Waiting  Stage = iota // to join a cluster, or for a request to create one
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

// storedIdentity is the identity on disk, with a copy that can be read without a lock.
type storedIdentity struct {
	current atomic.Pointer[Identity]
	mu      ioLock // held during a change
}

// change changes the identity, on disk first.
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
