package controldir

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
)

// StatusField is one key=value line in .lockfs/status. Fields with an empty value are omitted.
type StatusField struct {
	Key, Value string
	// PublicValue, if not empty, replaces Value for users other than root and the daemon's own. A
	// Value that names a file or a holder needs one.
	PublicValue string
}

// statusFile is .lockfs/status, which describes this host in key=value lines.
type statusFile struct{ publicFile }

func (statusFile) open(f *FS, c *lockd.Call, _ uint32) (virtualfile.File, syscall.Errno) {
	s, v := f.host.Status(), f.host.View()
	limits := v.Limits()
	var t keyValueLines
	number := func(key string, n uint64) { t.add(key, strconv.FormatUint(n, 10)) }

	t.add("host", s.Name)
	t.add("state", s.State())
	if !s.DrainStart.IsZero() {
		t.add("draining-since", s.DrainStart.UTC().Format(time.RFC3339))
	}
	number("session", s.Session)
	t.add("lease", s.Lease.String())
	t.add("leader", s.Leader)
	t.add("view", f.options.MountView)
	t.add("restrictions", f.options.Restrictions)
	if f.options.Linearizable {
		t.add("reads", "linearizable")
	} else if f.options.StaleReads {
		t.add("reads", "stale")
	}

	number("index", v.Index())
	number("nodes", s.Nodes)
	number("bytes", s.Bytes)
	number("locks", uint64(s.Locks))
	number("waiting", uint64(s.Waiting))
	number("cached", uint64(s.Cached))
	number("pending", uint64(s.Pending))
	number("deadlocks", s.Deadlocks)
	number("sessions-lost", s.Losses)
	number("client-memory", uint64(f.host.Memory().Total()))

	for _, l := range f.host.SharedLimits() {
		number("max-"+l.Name, l.Total)
		if l.PerUser != 0 {
			number("max-user-"+l.Name, l.PerUser)
		}
	}
	number("max-value", limits.ValueLen)

	if f.options.StatusFields != nil {
		for _, fact := range f.options.StatusFields() {
			if fact.PublicValue != "" && checkDaemonUser(c) != 0 {
				fact.Value = fact.PublicValue
			}
			t.add(fact.Key, fact.Value)
		}
	}
	f.addUsage(&t, c)
	return &virtualfile.Text{Bytes: t}, 0
}

// addUsage appends a line for each user with nonzero resource usage. Only root and the daemon's own
// user see other users' lines.
func (f *FS) addUsage(t *keyValueLines, c *lockd.Call) {
	byUser := f.host.UsageByUser()
	for _, uid := range slices.Sorted(maps.Keys(byUser)) {
		if u := byUser[uid]; uid == c.UID || checkDaemonUser(c) == 0 {
			t.add(fmt.Sprint("user-", uid), fmt.Sprintf("nodes=%d bytes=%d persistent-locks=%d ranges=%d locks=%d waiters=%d client-memory=%d",
				u.Nodes, u.Bytes, u.PersistentLocks, u.Ranges, u.Locks, u.Waiting, u.Memory))
		}
	}
}

// digestFile is .lockfs/digest, which shows a hash of the entire state. Hosts that show the same
// index must show the same digest.
type digestFile struct{ privateFile }

func (digestFile) open(f *FS, c *lockd.Call, _ uint32) (virtualfile.File, syscall.Errno) {
	c.ParkOnce() // hashing takes time proportional to the size of the state
	v := f.host.View()
	var t keyValueLines
	t.add("index", strconv.FormatUint(v.Index(), 10))
	t.add("digest", f.options.Shared.digest(v))
	return &virtualfile.Text{Bytes: t}, 0
}

// metricsFile is .lockfs/metrics: the metrics of the daemon in Prometheus's text format.
type metricsFile struct{ privateFile }

func (metricsFile) open(f *FS, c *lockd.Call, _ uint32) (virtualfile.File, syscall.Errno) {
	c.ParkOnce() // collecting metrics reads /proc, which can block
	var text bytes.Buffer
	if err := f.options.Metrics(&text); err != nil {
		f.options.Logger.Error("cannot collect the metrics for .lockfs/metrics", "err", err)
		return nil, syscall.EIO
	}
	return &virtualfile.Text{Bytes: text.Bytes()}, 0
}

// eventsFile is .lockfs/events, which streams the notices for the whole tree.
type eventsFile struct{ publicFile }

func (r eventsFile) open(f *FS, c *lockd.Call, flags uint32) (virtualfile.File, syscall.Errno) {
	return r.openFor(f, c, 0, flags)
}

func (eventsFile) openFor(f *FS, c *lockd.Call, named uint64, flags uint32) (virtualfile.File, syscall.Errno) {
	return f.notices.Subscribe(c, named, flags), 0
}

// digest returns a view's hash in hexadecimal. Computing it takes time proportional to the size of
// the state, so the last result is cached.
func (s *Shared) digest(v *state.View) string {
	s.digestMu.Lock()
	defer s.digestMu.Unlock()
	if s.digestText == "" || s.digestIndex != v.Index() {
		sum := v.Digest()
		s.digestIndex, s.digestText = v.Index(), hex.EncodeToString(sum[:])
	}
	return s.digestText
}
