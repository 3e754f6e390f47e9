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
	locksHeld     = gauge("locks_held", "Locks held by processes of this host.")
	locksWaiting  = gauge("locks_waiting", "Waiting requests and conversions of this host.")
	longestWait   = gauge("longest_wait_seconds", "Time for which the oldest waiting request of this host has waited, also for a byte range.")
	locksCached   = gauge("locks_cached", "Resources with a cached lock of this host that no process uses.")
	grants        = counter("grants", "Granted locks and conversions, by path: cached (without a log entry) or cold (with one).", "path")
	waits         = counter("waits", "Requests that could not be granted at once.")
	refused       = counter("refused", "Requests that ended without a lock, by reason.", "reason")
	blocking      = counter("blocking_notices", "Blocking notices (ASTs) to holders.")
	recalls       = counter("recalls", "Recalls of this host's locks for other hosts.")
	locksLost     = counter("locks_lost", "Locks lost with the session or after their time to live.")
	deadlocks     = counter("deadlocks", "Requests of this host that were ended to break a deadlock.")
	rangeRequests = counter("range_requests", "Requests for byte-range locks by fcntl(2).")
	valueCommits  = counter("value_commits", "Values committed by this host.")
	reports       = counter("reports", "Locks and waits that this host reported to the cluster.")
	notices       = counter("notices", "Notices to readers of events.")
	subscribers   = gauge("subscribers", "Open descriptors of events.")
)

// Metrics of this host's session.
var (
	sessionState = gauge("session_state", "1 for the state that this host is in, 0 for the others.", "state")
	leaseLeft    = gauge("lease_remaining_seconds", "Time until the lease of this host ends.")
	sessionsLost = counter("sessions_lost", "Sessions that this host lost, and all locks with them.")
)

// Metrics of this host's fencing.
var (
	fenceAbility     = gauge("fence_ability", "1 for the strongest fence that this host grants, 0 for the others.", "fence")
	fenceHolders     = gauge("fence_holders", "Holders of fenced locks on this host.")
	fenceKills       = counter("fence_kills", "Holders of fenced locks that the guard has ended.")
	fenceLateKills   = counter("fence_late_kills", "Holders of fenced locks that were not dead at their deadline.")
	watchdogArmed    = gauge("watchdog_armed", "1 while the watchdog runs for a lock with the reset fence.")
	watchdogDisarmed = gauge("watchdog_disarmed", "1 while the watchdog is disarmed for maintenance.")
)

// Metrics of this host's proposals.
var (
	commands = counter("commands", "Commands proposed by this host, including repetitions.")
	entries  = counter("proposals", "Log entries proposed by this host.")
	failed   = counter("proposals_failed", "Failed proposals; their commands are proposed again.")
	pending  = gauge("commands_pending", "Commands of this host without an answer.")
	commit   = describe("commit_duration_seconds", "Time from the proposal of an entry by this host until it is known to be committed.")
)

// Metrics of the replicated state. They are the same on all hosts that have applied the same
// entries.
var (
	stateNodes     = gauge("nodes", "Files and directories of the cluster.")
	stateNodesMax  = gauge("nodes_limit", "Limit of files and directories of the cluster.")
	stateBytes     = gauge("value_bytes", "Size of all values and attributes of the cluster.")
	stateBytesMax  = gauge("value_bytes_limit", "Limit of the size of all values and attributes of the cluster.")
	stateLevel     = gauge("format_level", "Format level of the cluster: what its log may contain.")
	stateSessions  = gauge("sessions", "Sessions of the cluster.")
	stateOrphans   = gauge("orphan_locks", "Persistent locks of the cluster that no process has.")
	stateHostLocks = gauge("host_locks", "Locks that a host holds or waits for, including cached locks and intents.", "host")
	stateRanges    = gauge("host_ranges", "Byte-range locks that a host holds or waits for.", "host")
	stateReports   = gauge("host_reports", "Locks and waits that a host has reported.", "host")
	hosts          = gauge("hosts", "Hosts of the cluster, by role and state.", "role", "state")
)

// Metrics for usage and limits. The resource label is nodes, bytes, persistent-locks or ranges
// (cluster-wide), or locks, waiters or client-memory (per host).
var (
	userUsage  = gauge("user_usage", "What a user has of a resource, if anything.", "uid", "resource")
	userLimit  = gauge("user_limit", "What each user but root may have of a resource, if that is limited.", "resource")
	totalLimit = gauge("total_limit", "What all users together may have of a resource. The last 5% are for root.", "resource")
)

// Metrics of the log, the leader and the disk, and of this host's certificate.
var (
	leader        = gauge("leader", "1 if this host leads the cluster.")
	leaderKnown   = gauge("leader_known", "1 if this host knows a leader.")
	voter         = gauge("voters", "Hosts with a vote.")
	tolerance     = gauge("failure_tolerance", "Further voters that may fail before the cluster stops.")
	term          = gauge("term", "Raft's term.")
	committed     = gauge("commit_index", "Last entry that this host knows to be committed.")
	applied       = gauge("applied_index", "Last entry that this host has applied.")
	logFirst      = gauge("log_first_index", "First entry in this host's copy of the log.")
	logLast       = gauge("log_last_index", "Last entry in this host's copy of the log.")
	logBytes      = gauge("log_bytes", "Size of the entries since the last snapshot.")
	snapshotIndex = gauge("snapshot_index", "Last entry in the latest snapshot.")
	snapshotBytes = gauge("snapshot_bytes", "Size of the latest snapshot.")
	snapshots     = counter("snapshots", "Snapshots taken, or received from the leader.")
	diskLeft      = gauge("disk_left_bytes", "Space for values and the log on the disk of the data directory.")
	diskFull      = gauge("disk_full", "1 while the disk with the data directory of a host of the cluster is full.", "host")
	diskError     = gauge("disk_error", "1 while the log cannot be written.")
	stateDiffers  = gauge("state_differs", "Hosts whose state was found to differ from that of this host.")
	appended      = counter("entries_appended", "Entries that this host appended to the log as the leader.")
	forwarded     = counter("entries_forwarded", "Entries that this host forwarded to the leader.")
	received      = counter("entries_received", "Entries that this host received from other hosts as the leader.")
	followers     = gauge("relay_followers", "Hosts that have this host as their relay.")
	relayChanges  = counter("relay_changes", "Times that this host has lost or left its relay.")
	certificate   = gauge("certificate_expiry_timestamp_seconds", "Time at which this host's certificate expires.")
)

// Metrics of the mounts.
var (
	fuseRequests = counter("fuse_requests", "FUSE requests of the kernel.", "mount", "view", "op")
	fuseWaiting  = gauge("fuse_requests_waiting", "FUSE requests that wait for a lock or for the cluster.", "mount", "view")
)

// Information about the program and the host.
var (
	build         = gauge("build_info", "Always 1.", "version", "goversion", "revision")
	host          = gauge("host_info", "Always 1.", "host", "cluster", "address")
	readableLevel = gauge("format_level_readable", "Newest format level that this host's version of lockfs reads.")
)
