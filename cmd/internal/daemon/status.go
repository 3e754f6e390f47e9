package daemon

import (
	"os"
	"runtime/metrics"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/kill"
	"github.com/lockfs/lockfs/fs"
	"github.com/lockfs/lockfs/lockd/state"
)

// This file provides the fields of .lockfs/status and .lockfs/hosts that describe the log, the
// cluster and the daemon process.

// logLocation holds the values of a host's "log" status field. The map key is true if the host's
// log is durable.
var logLocation = map[bool]string{true: "disk", false: "memory"}

// logSource holds the values of a host's "log-source" status field. The map key is true if the host
// receives the log through a relay.
var logSource = map[bool]string{true: "relay", false: "leader"}

// diskState gives the text of a host's "disk" status field. The key is true if the disk is full.
var diskState = map[bool]string{true: "full"}

// flagValue gives the value of a boolean field such as "witness": "1" for true, and "" for false.
var flagValue = map[bool]string{true: "1"}

// statusFields returns the fields of .lockfs/status that describe the log and this process. "heap"
// is the live heap in bytes after the last garbage collection, and "gc" is the number of
// collections.
func (d *daemon) statusFields() []fs.StatusField {
	if !d.hasLog() {
		return nil
	}

	s, contact := d.node.Status(), d.node.Contact()
	heap := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/cycles/total:gc-cycles"}}
	metrics.Read(heap)
	number := func(n uint64) string { return strconv.FormatUint(n, 10) }

	facts := []fs.StatusField{
		{Key: "cluster", Value: s.Cluster}, {Key: "role", Value: s.Role}, {Key: "witness", Value: flagValue[d.o.Witness]},
		{Key: "address", Value: s.Address}, {Key: "address-error", Value: d.addressProblem()},
		{Key: "contact-lost", Value: timeText(contact.LostAt)}, {Key: "missing", Value: contact.String()},
		{Key: "join-error", Value: d.node.JoinError()}, {Key: "secret", Value: d.secrets.Fingerprints()},
		{Key: "certificate-ends", Value: d.certificateExpiryText()},
		{Key: "term", Value: number(s.Term)}, {Key: "voters", Value: strconv.Itoa(s.Voters)}, {Key: "nonvoters", Value: strconv.Itoa(s.Nonvoters)},
		{Key: "failure-tolerance", Value: strconv.Itoa(d.node.FailureTolerance())},
		{Key: "relay", Value: s.Relay}, {Key: "followers", Value: strconv.Itoa(s.Followers)},
		{Key: "log", Value: logLocation[s.Durable]},
		{Key: "log-first", Value: number(s.First)}, {Key: "log-last", Value: number(s.Last)}, {Key: "snapshot", Value: number(s.Snapshot)},
		{Key: "log-bytes", Value: strconv.FormatInt(s.LogBytes, 10)}, {Key: "disk-left", Value: strconv.FormatInt(s.Free, 10)},
		{Key: "disk-full", Value: strings.Join(d.node.FullDisks(), ", ")},
		{Key: "disk-slow", Value: strings.Join(d.node.SlowDisks(), ", ")},
		{Key: "disk-error", Value: s.DiskError}, {Key: "differs-from", Value: strings.Join(s.DiffersFrom, ", ")},
		{Key: "quarantined", Value: flagValue[d.node.IsQuarantined()]},
		{Key: "drain", Value: d.o.Drain.String()},
		{Key: "version", Value: Version}, {Key: "pid", Value: strconv.Itoa(os.Getpid())},
		{Key: "process-namespace", Value: pidNamespace()}, // without "pid", for which scripts search
		{Key: "format-level", Value: number(uint64(d.host.View().Level()))}, {Key: "format-waits-for", Value: d.formatWaitText()},
		// requests of processes in other PID namespaces
		{Key: "unseen-requests", Value: number(d.host.OtherNamespaceRequests())},
		{Key: "heap", Value: number(heap[0].Value.Uint64())}, {Key: "gc", Value: number(heap[1].Value.Uint64())},
	}

	if d.o.Witness {
		return facts
	}
	return append(facts, d.fenceFields()...)
}

// pidNamespace lets a command tell whether the PIDs in listings are those that it sees in /proc.
var pidNamespace = sync.OnceValue(kill.PIDNamespace)

// formatWaitText explains why the cluster's format level has not been raised yet. It returns "" if
// this version supports no higher level.
func (d *daemon) formatWaitText() string {
	if d.host.View().Level() >= state.NewestLevel {
		return ""
	}
	if f := d.node.FormatLevel(); f.Obstacle != "" {
		return f.Obstacle
	}
	return "one hour without a restart of any host; lockfs upgrade --now does not wait"
}

// certificateExpiryText returns when this host's certificate expires, or "" if it has no
// certificate of its own.
func (d *daemon) certificateExpiryText() string {
	if d.certificateExpiry == nil {
		return ""
	}
	return timeText(d.certificateExpiry())
}

// timeText formats a time as RFC 3339 in UTC. It returns "" for the zero time.
func timeText(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339)
}

// hostStatuses returns the contents of .lockfs/hosts, one entry per file.
func (d *daemon) hostStatuses() []fs.HostStatus {
	if !d.hasLog() {
		return nil
	}
	return d.hostList.get(d.listHosts)
}

func (d *daemon) listHosts() (list []fs.HostStatus) {
	for _, h := range d.node.Hosts() {
		name := h.Name
		if name == "" {
			name = h.ID // the host has not announced its name yet
		}
		session := ""
		if h.Session != 0 {
			session = strconv.FormatUint(h.Session, 10)
		}
		list = append(list, fs.HostStatus{Name: name, Facts: []fs.StatusField{
			{Key: "id", Value: h.ID}, {Key: "role", Value: h.Role}, {Key: "state", Value: string(h.State)}, {Key: "address", Value: h.Address},
			{Key: "session", Value: session}, {Key: "renewed", Value: strconv.FormatUint(h.Renewed, 10)},
			{Key: "log", Value: logLocation[h.Durable]}, {Key: "disk", Value: diskState[h.DiskFull]}, {Key: "version", Value: h.Version},
			{Key: "vote", Value: string(h.Vote)}, {Key: "zone", Value: h.Zone}, {Key: "log-source", Value: logSource[h.Relayed]},
			{Key: "witness", Value: flagValue[h.Witness]}, {Key: "fence", Value: h.Fence}, {Key: "secret", Value: h.Secrets},
			{Key: "transient", Value: flagValue[h.Transient]},
		}})
	}
	return list
}
