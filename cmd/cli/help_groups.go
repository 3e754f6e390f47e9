package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lockfs/lockfs/cmd/manual"
)

// A helpGroup is a heading in a help text or man page, with the commands or flags listed under it.
type helpGroup[T any] struct {
	title string
	items []T
}

// commandsByTask groups a command's subcommands, with the common ones first.
var commandsByTask = map[string][]helpGroup[string]{
	"lockfs": {
		{"Take locks", []string{"run", "hold", "commit"}},
		{"Inspect and manage locks", []string{"ls", "why", "top", "jobs", "events", "deadlocks", "check", "revoke"}},
		{"Publish and follow members and values", []string{"register", "watch", "services", "maintenance"}},
		{"Use a lock that your shell holds", []string{"value", "convert", "notices", "token"}},
		{"Set up a cluster", []string{"mount", "standby", "invite", "join", "init", "keygen", "cert"}},
		{"Operate a cluster", []string{"status", "hosts", "ready", "reload", "drain", "upgrade", "snapshot", "leave", "watchdog"}},
		{"Other commands", []string{"bench", "completion", "version", "help"}},
	},
}

// flagsByTask groups a command's flags, with the common ones first.
var flagsByTask = map[string][]helpGroup[string]{
	"lockfs mount": {
		{"Set up this host", []string{"config", "data-dir", "name", "mkdir", "protect-mount-point"}},
		{"Form a cluster", []string{"bind", "join", "secret-file", "advertise", "gossip", "cluster-id"}},
		{"Choose the voters", []string{"voters", "vote", "zone", "witness", "transient", "spares", "relay-fanout"}},
		{"Alternatives to a secret", []string{"tls-ca", "tls-cert", "tls-key", "gossip-key-file", "insecure"}},
		{"Timeouts", []string{"session-ttl", "op-timeout", "drain", "deadlock-wait"}},
		{"Monitor the daemon", []string{"http", "log-format", "log-level"}},
		{"Mount options", []string{"read-only", "squash-root", "squash-all", "linearizable", "stale-reads"}},
		{"Fence holders", []string{"default-fence", "fence-cgroup", "fence-command", "watchdog"}},
		{"Limits", []string{"max-name", "max-depth", "max-value", "max-nodes", "max-bytes", "max-locks", "max-waiters", "max-client-memory"}},
		{"Limits per user", []string{"max-user-nodes", "max-user-bytes", "max-user-locks", "max-user-waiters", "max-user-client-memory"}},
		{"Replace a daemon or a host", []string{"take-over", "instance", "moved", "reset", "allow-second-cluster"}},
		{"Other flags", []string{"help"}},
	},
	"lockfs run": {
		{"Choose the lock", []string{"shared", "exclusive", "mode", "slots", "reentrant", "unlock"}},
		{"Wait for it", []string{"nonblock", "wait", "conflict-exit-code", "quiet", "verbose"}},
		{"Run the command", []string{"command", "close", "end-children", "no-fork"}},
		{"Schedule a job", []string{"once-per", "starting-at", "retry-failed", "keep-output", "overdue-after"}},
		{"Stop the command", []string{"ttl", "on-blocking", "on-loss", "grace", "max-outage"}},
		{"Keep the lock afterward", []string{"persistent", "adopt", "owner"}},
		{"Lock a byte range", []string{"fcntl", "start", "length"}},
		{"OpenVMS request flags", []string{"headque", "expedite", "altpr", "altcw", "nobast", "nodlckwt", "nodlckblk"}},
		{"Other flags", []string{"help", "version"}},
	},
}

func init() {
	cobra.AddTemplateFunc("listCommands", listCommands)
	cobra.AddTemplateFunc("listFlags", listFlags)
}

// groupedCommands returns the visible subcommands of cmd.
func groupedCommands(cmd *cobra.Command) []helpGroup[*cobra.Command] {
	var commands []*cobra.Command
	for _, c := range cmd.Commands() {
		if !c.Hidden {
			commands = append(commands, c)
		}
	}
	return groupByName(commands, (*cobra.Command).Name, commandsByTask[cmd.CommandPath()], "Commands")
}

// groupedFlags returns the visible flags of cmd.
func groupedFlags(cmd *cobra.Command) []helpGroup[*pflag.Flag] {
	var flags []*pflag.Flag
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			flags = append(flags, f)
		}
	})
	nameOf := func(f *pflag.Flag) string { return f.Name }
	return groupByName(flags, nameOf, flagsByTask[cmd.CommandPath()], "Flags")
}

// groupByName moves items into the groups of layout, and omits empty groups. Items that layout does
// not name come last, under restTitle.
func groupByName[T any](items []T, nameOf func(T) string, layout []helpGroup[string], restTitle string) []helpGroup[T] {
	var groups []helpGroup[T]
	for _, names := range layout {
		group := helpGroup[T]{title: names.title}
		for _, name := range names.items {
			if i := slices.IndexFunc(items, func(item T) bool { return nameOf(item) == name }); i >= 0 {
				group.items = append(group.items, items[i])
				items = slices.Delete(items, i, i+1)
			}
		}
		groups = append(groups, group)
	}
	groups = append(groups, helpGroup[T]{restTitle, items})
	return slices.DeleteFunc(groups, func(g helpGroup[T]) bool { return len(g.items) == 0 })
}

// listCommands renders the subcommands for helpTemplate, with a blank line before each group.
func listCommands(cmd *cobra.Command) string {
	var b strings.Builder
	for _, group := range groupedCommands(cmd) {
		fmt.Fprintf(&b, "\n\n%s:", group.title)
		for _, c := range group.items {
			fmt.Fprintf(&b, "\n  %-*s %s", c.NamePadding(), c.Name(), c.Short)
		}
	}
	return b.String()
}

// listFlags renders the flags for helpTemplate, with a blank line before each group.
func listFlags(cmd *cobra.Command) string {
	var b strings.Builder
	for _, group := range groupedFlags(cmd) {
		set := pflag.NewFlagSet(group.title, pflag.ContinueOnError)
		set.SortFlags = false
		for _, f := range group.items {
			set.AddFlag(f)
		}
		fmt.Fprintf(&b, "\n\n%s:\n%s", group.title, strings.TrimRight(set.FlagUsagesWrapped(manual.Width), " \n"))
	}
	return b.String()
}
