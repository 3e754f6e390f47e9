package cli

import (
	"slices"

	"github.com/spf13/cobra"
)

// This file has the shell completions that query the daemon. They offer nothing if the query fails.

// completeHosts returns a shell completion function for a command whose only argument is a host
// name. The function offers the names of the cluster's hosts. It reads the value of the --mount
// flag through the given pointer.
func completeHosts(finder *daemonFinder, mount *string) cobra.CompletionFunc {
	return func(_ *cobra.Command, args []string, _ string) (names []cobra.Completion, _ cobra.ShellCompDirective) {
		if d, err := finder.find(*mount); err == nil && len(args) == 0 {
			hosts, _ := d.hosts(finder.op)
			for _, h := range hosts {
				names = append(names, h.Get("host"))
			}
		}
		return names, cobra.ShellCompDirectiveNoFileComp
	}
}

// completeHolders completes the first argument as a path. For the second argument, it offers the
// processes that hold the lock on that path, and the names of their hosts.
func completeHolders(cmd *cobra.Command, args []string, _ string) (names []cobra.Completion, _ cobra.ShellCompDirective) {
	if len(args) == 0 {
		return nil, cobra.ShellCompDirectiveDefault
	}
	if r, err := findResource(cmd.Name(), args[0]); err == nil && len(args) == 1 {
		held, _ := r.holders()
		for _, l := range held {
			names = append(names, l.Host, l.HolderName())
		}
	}
	slices.Sort(names)
	return slices.Compact(names), cobra.ShellCompDirectiveNoFileComp
}
