package daemon

import (
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"

	"github.com/lockfs/lockfs/cluster"
	"github.com/lockfs/lockfs/cmd/internal/settings"
	"github.com/lockfs/lockfs/lockd/state"
)

// A startBlocker describes what a daemon is waiting for before it can mount.
type startBlocker struct {
	level    slog.Level
	brief    string // completes "waiting …" in the service manager's status line
	text     string // the full message, including advice
	logAttrs []any  // key-value pairs for the log
}

// String returns the message for the user, followed by any details about other hosts.
func (o startBlocker) String() string {
	text := o.text
	for pair := range slices.Chunk(o.logAttrs, 2) {
		key, value := pair[0], pair[1]
		isAboutOtherHosts := key == "refusal" || key == "missing" || key == "found" || key == "asking"
		if value != "" && isAboutOtherHosts {
			text += fmt.Sprintf("; %s: %v", key, value)
		}
	}
	return text
}

// wrongClusterPrefix starts the message for a host that is in a working cluster, but not in the one
// specified by --join.
const wrongClusterPrefix = "this host is not in the cluster of its --join: "

// joinGoal describes the cluster that a new host is waiting to join. If no cluster ID is
// configured, the description also says how to create a cluster.
func joinGoal(o *settings.Options) string {
	if o.ClusterID != "" {
		return "the cluster " + o.ClusterID
	}
	return "a cluster; if none exists yet, run `lockfs init` on one of its hosts, once"
}

// findStartBlocker returns what this host is currently waiting for before it can serve its mounts.
// The node must have been started.
func (d *daemon) findStartBlocker() startBlocker {
	if text := d.node.Probation(); text != "" {
		return startBlocker{slog.LevelWarn, "because another cluster may be running", text, nil}
	}
	if text := d.node.WrongCluster(); text != "" {
		return startBlocker{slog.LevelWarn, "because --join names another cluster", wrongClusterPrefix + text, nil}
	}
	if text := d.addressProblem(); text != "" {
		return startBlocker{slog.LevelWarn, "for an address", text, nil}
	}
	if d.node.IsQuarantined() {
		return startBlocker{slog.LevelError, "because its state differs from the leader's", cluster.ErrQuarantined.Error(), nil}
	}
	if level := d.host.View().Level(); d.node.IsReady() && level < state.OldestServedLevel {
		return startBlocker{slog.LevelWarn, "for lockfs upgrade --now", fmt.Sprintf("the cluster has format level %d, and this version needs "+
			"level %d; run lockfs upgrade --now on a host that still runs %s, or if all older daemons have stopped, "+
			"wait for their sessions to expire", level, state.OldestServedLevel, cluster.OldestVersion), nil}
	}
	if d.node.IsReady() {
		return startBlocker{slog.LevelInfo, "for its session", "waiting for the cluster to open the session of this host", nil}
	}

	id, found := d.node.Identity(), strings.Join(d.node.DiscoveredHosts(), ", ")
	status, refusal := d.node.Status(), d.node.Refusal()
	switch {
	case d.node.IsMoveUnconfirmed():
		return startBlocker{slog.LevelWarn, "for a leader to confirm its move", "this host has a new address and a new machine UUID, so it may be a " +
			"clone and does not vote until a leader admits it; if there is no leader because the cluster needs this vote, and " +
			"the original of this machine is gone for good, start it with --moved=" + d.clusterConfig.Machine,
			[]any{"name", id.Name, "refusal", refusal, "missing", d.node.Contact().String(), "found", found}}
	case refusal != "" && (id.Cluster == "" || status.Leader != ""):
		return startBlocker{slog.LevelWarn, "to be admitted to the cluster", refusal, []any{"name", id.Name, "found", found}}
	case refusal != "": // the cluster may have a leader, so do not suggest creating a new one
		return startBlocker{slog.LevelWarn, "to be admitted to the cluster", "no leader answers: " + refusal,
			[]any{"name", id.Name, "missing", d.node.Contact().String(), "found", found}}
	case id.Cluster != "" && status.Leader != "":
		return startBlocker{slog.LevelInfo, "for missed log entries", "waiting for the leader to send the log entries that this host missed",
			[]any{"leader", status.Leader, "name", id.Name}}
	case id.Cluster != "" && found != "" && !d.seemsToLackVoters():
		return startBlocker{slog.LevelWarn, "for the leader of the cluster", "no leader answers yet, although other hosts are running; " +
			"if this lasts, check their logs, and that this host can connect to their --bind ports",
			[]any{"cluster", id.Cluster, "name", id.Name, "address", status.Address, "missing", d.node.Contact().String(), "found", found}}
	case id.Cluster != "":
		return startBlocker{slog.LevelWarn, "for the leader of the cluster", "no leader answers: more than half of the cluster's voters must run and be " +
			"connected; if they are permanently lost, save what this host has with lockfs snapshot save --data-dir " + d.o.DataDir +
			" FILE, and create a new cluster from it",
			[]any{"cluster", id.Cluster, "name", id.Name, "address", status.Address, "missing", d.node.Contact().String(), "found", found}}
	case found == "":
		return startBlocker{slog.LevelWarn, "for the hosts of --join", "found none of the hosts of --join: check that they run, that UDP and TCP " +
			"reach them, and that they have the same " + gossipKeyFlag(d.o) + joinPortAdvice(d.o),
			[]any{"asking", strings.Join(d.o.Join, ",")}}
	}
	return startBlocker{slog.LevelInfo, "to join a cluster", "still waiting to join " + joinGoal(d.o),
		[]any{"name", id.Name, "found", found, "data", d.o.DataDir}}
}

// seemsToLackVoters reports whether so many voters are known to be missing that there can be no leader.
func (d *daemon) seemsToLackVoters() bool {
	return len(d.node.Contact().Missing) > 0 && d.node.LacksQuorum()
}

// gossipKeyFlag returns the name of the flag that supplies the gossip key.
func gossipKeyFlag(o *settings.Options) string {
	if o.SecretFile != "" {
		return "--secret-file"
	}
	return "--gossip-key-file"
}

// joinPortAdvice returns a hint if a --join address uses the --bind port instead of the --gossip
// port.
func joinPortAdvice(o *settings.Options) string {
	_, bind, _ := net.SplitHostPort(o.Bind) // both addresses were validated
	_, gossip, _ := net.SplitHostPort(o.Gossip)
	for _, a := range o.Join {
		if _, port, _ := net.SplitHostPort(a); port == bind && port != gossip {
			return fmt.Sprintf("; --join %s uses the --bind port: did you mean the --gossip port, %s?", a, gossip)
		}
	}
	return ""
}
