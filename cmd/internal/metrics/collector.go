package metrics

import (
	"cmp"
	"io"
	"runtime"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/common/expfmt"

	"github.com/lockfs/lockfs/cluster"
	"github.com/lockfs/lockfs/cmd/internal/buildinfo"
	"github.com/lockfs/lockfs/cmd/internal/fence"
	"github.com/lockfs/lockfs/fs"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
)

// Sources are the daemon components that provide metrics. Host and Node must already be running.
type Sources struct {
	Version string
	Host    *lockd.Host
	Node    *cluster.Node
	Mounts  []*fs.Mounted
	Fence   *fence.Client
	Expires func() time.Time // returns when the host's certificate expires; nil without TLS

	DroppedLogLines func() uint64
}

// A Collector is a prometheus.Collector for a daemon's metrics. It reports nothing until the daemon
// has started, because the callback that supplies its Sources returns nil until then.
type Collector struct{ sources func() *Sources }

// NewRegistry returns a registry with the daemon's metrics and the standard Go runtime and process
// metrics.
func NewRegistry(sources func() *Sources) *prometheus.Registry {
	r := prometheus.NewRegistry()
	r.MustRegister(Collector{sources}, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return r
}

// Write gathers metrics and writes them to w in the Prometheus text format.
func Write(w io.Writer, from prometheus.Gatherer) error {
	families, err := from.Gather()
	if err != nil {
		return err
	}
	to := expfmt.NewEncoder(w, expfmt.NewFormat(expfmt.TypeTextPlain))
	for _, f := range families {
		if err := to.Encode(f); err != nil {
			return err
		}
	}
	return nil
}

var _ prometheus.Collector = Collector{}

// Describe implements prometheus.Collector.
func (Collector) Describe(to chan<- *prometheus.Desc) {
	for _, d := range allDescs {
		to <- d
	}
}

// Collect implements prometheus.Collector.
func (c Collector) Collect(to chan<- prometheus.Metric) {
	s := c.sources()
	if s == nil {
		return
	}

	g := collection{to}
	g.send(build, 1, s.Version, runtime.Version(), revision)
	g.sendCount(droppedLogLines, s.DroppedLogLines())
	g.sendLocks(s.Host.Status())
	g.send(longestWait, s.Host.LongestWait().Seconds())
	g.sendState(s)
	g.sendUsers(s.Host)
	g.sendJobs(s.Host.View())
	g.sendServices(s.Host)
	g.sendLog(s)
	g.sendFencing(s.Fence.Status())

	for i, m := range s.Mounts {
		// Anyone can read the metrics, so a mount is labeled by its position on the command line
		// rather than by its path.
		at, view := strconv.Itoa(i+1), m.FS().MountView().String()
		for op, n := range m.RequestCounts() {
			g.send(fuseRequests, float64(n), at, view, op)
		}
		g.send(fuseWaiting, float64(m.ParkedCount()), at, view)
	}
}

// revision is the commit that this binary was built from, or "" if it is unknown.
var revision = buildinfo.Read().Revision

// A collection is a helper for sending the metrics of one scrape to Prometheus.
type collection struct{ to chan<- prometheus.Metric }

func (g collection) send(f metric, value float64, labels ...string) {
	g.to <- prometheus.MustNewConstMetric(f.desc, f.kind, value, labels...)
}

func (g collection) sendCount(f metric, n uint64, labels ...string) { g.send(f, float64(n), labels...) }

func (g collection) sendBool(f metric, yes bool, labels ...string) {
	value := 0.0
	if yes {
		value = 1
	}
	g.send(f, value, labels...)
}

func (g collection) sendFencing(s fence.Status) {
	for _, ability := range fence.Capabilities {
		g.sendBool(fenceAbility, ability == s.Capability, ability)
	}
	g.send(fenceHolders, float64(s.Holders))
	g.sendCount(fenceKills, s.Kills)
	g.sendCount(fenceLateKills, s.LateKills)
	g.sendBool(watchdogArmed, s.IsArmed)
	g.sendBool(watchdogDisarmed, s.IsDisarmed)
}

// sendLocks sends the metrics for this host's locks, session and proposals.
func (g collection) sendLocks(s lockd.Status) {
	c := s.Counters
	g.send(locksHeld, float64(s.Locks-s.Waiting))
	g.send(locksWaiting, float64(s.Waiting))
	g.send(locksCached, float64(s.Cached))
	g.sendCount(grants, c.CachedGrants, "cached")
	g.sendCount(grants, c.Grants-c.CachedGrants, "cold")
	g.sendCount(waits, c.Waits)

	for _, r := range []struct {
		reason string
		n      uint64
	}{{"busy", c.Busy}, {"timeout", c.Timeouts}, {"interrupted", c.Interrupts}} {
		g.sendCount(refused, r.n, r.reason)
	}
	for _, x := range []struct {
		f metric
		n uint64
	}{
		{blocking, c.Blocking}, {recalls, c.Recalls}, {locksLost, c.LocksLost}, {deadlocks, s.Deadlocks}, {rangeRequests, c.RangeLocks},
		{valueCommits, c.Commits}, {reports, c.Reports}, {notices, c.Notices}, {subscribers, uint64(c.Subscribers)}, {sessionsLost, s.Losses},
		{commands, c.Commands}, {entries, c.Entries}, {failed, c.Failed}, {pending, uint64(s.Pending)},
	} {
		g.sendCount(x.f, x.n)
	}

	for _, state := range lockd.States {
		g.sendBool(sessionState, s.State() == state, state)
	}
	g.send(leaseLeft, s.Lease.Seconds())
	g.sendBool(leaderKnown, s.Leader != "")
	g.sendHistogram(commit, lockd.LatencyBounds[:], c.Proposal.Counts[:], c.Proposal.Sum.Seconds())
	g.sendHistogram(waitDuration, lockd.LockTimeBounds[:], c.WaitTimes.Counts[:], c.WaitTimes.Seconds())
	g.sendHistogram(holdDuration, lockd.LockTimeBounds[:], c.HoldTimes.Counts[:], c.HoldTimes.Seconds())
}

// sendHistogram sends a latency distribution as a Prometheus histogram, whose buckets are
// cumulative.
func (g collection) sendHistogram(desc *prometheus.Desc, bounds []time.Duration, counts []uint64, seconds float64) {
	buckets, sum := make(map[float64]uint64, len(bounds)), uint64(0)
	for i, bound := range bounds {
		sum += counts[i]
		buckets[bound.Seconds()] = sum
	}
	sum += counts[len(bounds)]
	g.to <- prometheus.MustNewConstHistogram(desc, sum, seconds, buckets)
}

// sendState sends the metrics for the replicated state.
func (g collection) sendState(s *Sources) {
	v := s.Host.View()
	nodes, bytes := v.Counts()
	limits := v.Limits()
	g.sendCount(stateNodes, nodes)
	g.sendCount(stateNodesMax, limits.Nodes)
	g.sendCount(stateBytes, bytes)
	g.sendCount(stateBytesMax, limits.Bytes)
	g.sendCount(stateLevel, uint64(v.Level()))
	g.send(readableLevel, state.NewestLevel)

	var orphans uint64
	for x := range v.AllPersistentLocks() {
		if x.IsOrphan() {
			orphans++
		}
	}
	g.sendCount(stateOrphans, orphans)

	sessions := 0
	type sums struct{ locks, ranges, reports uint64 }
	of := map[string]sums{} // summed, since a host's old session may not have expired yet
	for x := range v.Sessions() {
		sessions++
		h := of[x.Host]
		of[x.Host] = sums{h.locks + x.Locks, h.ranges + x.Ranges, h.reports + x.Reports}
	}
	g.send(stateSessions, float64(sessions))
	for name, h := range of {
		g.sendCount(stateHostLocks, h.locks, name)
		g.sendCount(stateRanges, h.ranges, name)
		g.sendCount(stateReports, h.reports, name)
	}
}

// sendUsers emits the metrics for each user's resource usage and for the limits on that usage.
func (g collection) sendUsers(h *lockd.Host) {
	for uid, u := range h.UsageByUser() {
		for resource, n := range map[string]int{
			"nodes": u.Nodes, "bytes": u.Bytes, "persistent-locks": u.PersistentLocks, "ranges": u.Ranges,
			"locks": u.Locks, "waiters": u.Waiting, "client-memory": u.Memory,
		} {
			if n != 0 {
				g.send(userUsage, float64(n), strconv.FormatUint(uint64(uid), 10), resource)
			}
		}
	}
	for _, l := range h.SharedLimits() {
		g.sendCount(totalLimit, l.Total, l.Name)
		if l.PerUser != 0 {
			g.sendCount(userLimit, l.PerUser, l.Name)
		}
	}
}

// sendLog sends the metrics for the Raft log, the disk, the certificate and cluster membership.
func (g collection) sendLog(s *Sources) {
	n := s.Node.Status()
	g.send(host, 1, n.Name, n.Cluster, n.Address)
	g.sendBool(leader, n.Role == "leader")
	g.send(voter, float64(n.Voters))
	g.send(tolerance, float64(s.Node.FailureTolerance()))
	for _, x := range []struct {
		f metric
		n uint64
	}{
		{term, n.Term}, {committed, n.Committed}, {applied, n.Applied}, {logFirst, n.First}, {logLast, n.Last}, {snapshotIndex, n.Snapshot},
		{snapshots, n.Snapshots}, {appended, n.Appended}, {forwarded, n.Forwarded}, {received, n.Received},
		{followers, uint64(n.Followers)}, {relayChanges, n.RelayChanges}, {stateDiffers, uint64(len(n.DiffersFrom))},
	} {
		g.sendCount(x.f, x.n)
	}

	g.send(logBytes, float64(n.LogBytes))
	g.send(snapshotBytes, float64(n.SnapBytes))
	g.send(diskLeft, float64(n.Free))
	g.sendBool(diskError, n.DiskError != "")
	if s.Expires != nil {
		g.send(certificate, float64(s.Expires().Unix()))
	}

	type kind struct{ role, state string }
	count := map[kind]int{}
	byName := map[string]cluster.HostStatus{}
	for _, h := range s.Node.Hosts() {
		byName[h.Name] = h
		count[kind{cmp.Or(h.Role, "none"), string(h.State)}]++
	}
	for k, n := range count {
		g.send(hosts, float64(n), k.role, k.state)
	}
	for name, h := range byName {
		g.sendBool(diskFull, h.DiskFull, name)
		g.sendBool(diskSlow, h.DiskSlow, name)
	}
}
