package metrics

import "github.com/prometheus/client_golang/prometheus"

const prefix = "lockfs_"

// A metric describes a gauge or a counter.
type metric struct {
	desc *prometheus.Desc
	kind prometheus.ValueType
}

// allDescs collects the descriptor of every metric, for Collector.Describe.
var allDescs []*prometheus.Desc

func describe(name, help string, labels ...string) *prometheus.Desc {
	d := prometheus.NewDesc(prefix+name, help, labels, nil)
	allDescs = append(allDescs, d)
	return d
}

func gauge(name, help string, labels ...string) metric {
	return metric{describe(name, help, labels...), prometheus.GaugeValue}
}

func counter(name, help string, labels ...string) metric {
	return metric{describe(name+"_total", help, labels...), prometheus.CounterValue}
}

// Metrics of this host's locks.
var (
	locksHeld     = gauge("locks_held", "Locks held by processes on this host.")
	locksWaiting  = gauge("locks_waiting", "Requests and conversions that are waiting on this host.")
	longestWait   = gauge("longest_wait_seconds", "Age of this host's oldest waiting request, including byte-range requests.")
	locksCached   = gauge("locks_cached", "Resources on which this host has a cached lock that no process is using.")
	grants        = counter("grants", "Granted locks and conversions, by path: cached (without a log entry) or cold (with one).", "path")
	waits         = counter("waits", "Requests that could not be granted immediately.")
	refused       = counter("refused", "Requests that failed to get a lock, by reason.", "reason")
	waitDuration  = describe("wait_duration_seconds", "Time from a request or conversion until its grant.")
	holdDuration  = describe("hold_duration_seconds", "Time from a grant until the lock's release, loss or next conversion.")
	blocking      = counter("blocking_notices", "Blocking notices (ASTs) sent to holders.")
	recalls       = counter("recalls", "Times that this host's locks were recalled for another host.")
	locksLost     = counter("locks_lost", "Locks lost because the session was lost or their TTL expired.")
	deadlocks     = counter("deadlocks", "Requests on this host that were refused to break a deadlock.")
	rangeRequests = counter("range_requests", "Requests for fcntl(2) byte-range locks.")
	valueCommits  = counter("value_commits", "Values committed by this host.")
	reports       = counter("reports", "Locks and waiters that this host reported to the cluster.")
	notices       = counter("notices", "Notices sent to event subscribers.")
	subscribers   = gauge("subscribers", "Open event subscriptions.")
)

// Metrics of this host's session.
var (
	sessionState = gauge("session_state", "1 for the state that this host is in, 0 for the others.", "state")
	leaseLeft    = gauge("lease_remaining_seconds", "Time until this host's lease expires.")
	sessionsLost = counter("sessions_lost", "Sessions that this host lost, along with all of their locks.")
)

// Metrics of this host's fencing.
var (
	fenceAbility     = gauge("fence_ability", "1 for the strongest fence that this host grants, 0 for the others.", "fence")
	fenceHolders     = gauge("fence_holders", "Holders of fenced locks on this host.")
	fenceKills       = counter("fence_kills", "Holders of fenced locks that the guard has killed.")
	fenceLateKills   = counter("fence_late_kills", "Holders of fenced locks that were still alive at their deadline.")
	watchdogArmed    = gauge("watchdog_armed", "1 while the watchdog is armed for a lock with the reset fence.")
	watchdogDisarmed = gauge("watchdog_disarmed", "1 while the watchdog is disarmed for maintenance.")
)

// Metrics of this host's proposals.
var (
	commands = counter("commands", "Commands proposed by this host, including retries.")
	entries  = counter("proposals", "Log entries proposed by this host.")
	failed   = counter("proposals_failed", "Failed proposals; their commands are proposed again.")
	pending  = gauge("commands_pending", "Commands from this host that are waiting for a result.")
	commit   = describe("commit_duration_seconds", "Time from the proposal of an entry by this host until it is known to be committed.")
)

// Metrics of the replicated state. They are the same on all hosts that have applied the same
// entries.
var (
	stateNodes     = gauge("nodes", "Files and directories in the cluster.")
	stateNodesMax  = gauge("nodes_limit", "Limit on the number of files and directories in the cluster.")
	stateBytes     = gauge("value_bytes", "Total size of the values and attributes in the cluster.")
	stateBytesMax  = gauge("value_bytes_limit", "Limit on the total size of the values and attributes in the cluster.")
	stateLevel     = gauge("format_level", "The cluster's format level, which determines what its log may contain.")
	stateSessions  = gauge("sessions", "Sessions in the cluster.")
	stateOrphans   = gauge("orphan_locks", "Persistent locks in the cluster that no process holds.")
	stateHostLocks = gauge("host_locks", "Locks that a host holds or waits for, including cached locks and intents.", "host")
	stateRanges    = gauge("host_ranges", "Byte-range locks that a host holds or waits for.", "host")
	stateReports   = gauge("host_reports", "Locks and waiters that a host has reported.", "host")
	hosts          = gauge("hosts", "Hosts in the cluster, by role and state.", "role", "state")
)

// Metrics for usage and limits. The "resource" label has these values:
//
//   - counted across the cluster: "nodes", "bytes", "persistent-locks", "ranges"
//   - counted per host: "locks", "waiters", "client-memory"
var (
	userUsage  = gauge("user_usage", "A user's usage of a resource, if it is not zero.", "uid", "resource")
	userLimit  = gauge("user_limit", "Limit on each non-root user's usage of a resource, if there is one.", "resource")
	totalLimit = gauge("total_limit", "Limit on all users' combined usage of a resource. The last 5% is reserved for root.", "resource")
)

// These metrics describe the log, the leader, the disk and this host's certificate.
var (
	leader        = gauge("leader", "1 if this host is the leader.")
	leaderKnown   = gauge("leader_known", "1 if this host knows which host is the leader.")
	voter         = gauge("voters", "Voters in the cluster.")
	tolerance     = gauge("failure_tolerance", "Number of additional voter failures that the cluster can tolerate.")
	term          = gauge("term", "Current Raft term.")
	committed     = gauge("commit_index", "Last entry that this host knows to be committed.")
	applied       = gauge("applied_index", "Last entry that this host has applied.")
	logFirst      = gauge("log_first_index", "First entry in this host's copy of the log.")
	logLast       = gauge("log_last_index", "Last entry in this host's copy of the log.")
	logBytes      = gauge("log_bytes", "Size of the entries since the last snapshot.")
	snapshotIndex = gauge("snapshot_index", "Last entry in the latest snapshot.")
	snapshotBytes = gauge("snapshot_bytes", "Size of the latest snapshot.")
	snapshots     = counter("snapshots", "Snapshots taken, or received from the leader.")
	diskLeft      = gauge("disk_left_bytes", "Free space for values and the log on the data directory's disk.")
	diskFull      = gauge("disk_full", "1 while the disk that holds a host's data directory is full.", "host")
	diskSlow      = gauge("disk_slow", "1 if a host has needed 0.5 s or more to write and sync its log in the last minute.", "host")
	diskError     = gauge("disk_error", "1 while the log cannot be written.")
	stateDiffers  = gauge("state_differs", "Hosts whose state was found to differ from that of this host.")
	appended      = counter("entries_appended", "Entries that this host appended to the log as the leader.")
	forwarded     = counter("entries_forwarded", "Entries that this host forwarded to the leader.")
	received      = counter("entries_received", "Entries that this host received from other hosts as the leader.")
	followers     = gauge("relay_followers", "Hosts that use this host as their relay.")
	relayChanges  = counter("relay_changes", "Times that this host has lost or left its relay.")
	certificate   = gauge("certificate_expiry_timestamp_seconds", "Time at which this host's certificate, or a CA that it depends on, expires.")
)

// Metrics of the mounts.
var (
	fuseRequests = counter("fuse_requests", "FUSE requests received from the kernel.", "mount", "view", "op")
	fuseWaiting  = gauge("fuse_requests_waiting", "FUSE requests that are waiting for a lock or for the cluster.", "mount", "view")
)

// Information about the program and the host.
var (
	build           = gauge("build_info", "Always 1.", "version", "goversion", "revision")
	host            = gauge("host_info", "Always 1.", "host", "cluster", "address")
	droppedLogLines = counter("log_lines_dropped", "Log lines dropped because the reader of standard error did not keep up.")
	readableLevel   = gauge("format_level_readable", "Newest format level that this host's version of lockfs supports.")
)
