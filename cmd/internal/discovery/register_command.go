package discovery

import (
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/supervise"
)

const registerHelp = `register lists NAME as a member of DIR, with VALUE, for as long as CMD runs. Without CMD, it runs
until it is stopped. Follow the members with lockfs watch --members DIR. DIR is created if it does
not exist. The value is erased when the member leaves, so NAME must not have a stored one.

The member stays listed while its daemon restarts, or the cluster recovers from an outage, for up to
a minute.

register never delays or terminates CMD because of lockfs. If the daemon is down, the cluster has no
quorum or the name is taken, it says so, and registers as soon as it can.

On SIGTERM, SIGINT or SIGQUIT, the member leaves the list, which takes at most 2 s. register then
gives the followers --stop-delay to notice, and forwards the signal to CMD. A second signal ends
that wait. SIGHUP, SIGUSR1, SIGUSR2, SIGALRM and SIGWINCH are forwarded without leaving the list. If
register is killed, so are CMD and its descendants.

With --check, the member is listed only while the check passes. The check runs four times per TTL,
and once a second while it fails. One that hangs is killed after half the TTL, and counts as failed.
The processes that a check has started are killed when it ends.

In a systemd service, CMD can act as the main process, as for Type=notify; see lockfs help systemd.`

const (
	defaultTTL = 10 * time.Second
	minTTL     = time.Second
	// defaultStopDelay covers a follower's defaultInterval, and the reload of its proxy.
	defaultStopDelay = 3 * time.Second
)

// RegisterCommand returns `lockfs register`.
func RegisterCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "register [FLAGS] DIR/NAME VALUE [-- CMD [ARG…]]",
		Short: "list a name and its value as a member while a command runs",
		Long:  registerHelp,
		Example: `  lockfs register /locks/web/$(hostname) 10.0.0.1:80 -- server
  lockfs register --check 'curl -sf localhost' /locks/web/$(hostname) 10.0.0.1:80 -- server
  lockfs register /locks/web/$(hostname) 10.0.0.1:80    # until it is stopped`,
		Annotations: map[string]string{"exit": `  N   CMD's exit code, or 128+N if it was killed by signal N
  0   (without CMD) stopped by a signal
  64  usage error
  65  (without CMD) no permission, VALUE is too large, or NAME has a stored value
  66  (without CMD) DIR is not a directory
  69  CMD cannot be executed, or (without CMD) the mount does not have the lock view
  73  (without CMD) the mount is read-only`},
	}
	script := cmd.Flags().String("check", "", "list the member only while `COMMAND` succeeds in /bin/sh")
	ttl := cmd.Flags().Duration("ttl", defaultTTL, "with --check, remove an unhealthy member within `DURATION`")
	failures := cmd.Flags().Int("failures", 1, "with --check, remove the member after `N` failures in a row")
	stopDelay := cmd.Flags().Duration("stop-delay", defaultStopDelay, "wait `DURATION` between leaving the list and stopping CMD")
	for _, name := range []string{"check", "ttl", "failures", "stop-delay"} {
		_ = cmd.RegisterFlagCompletionFunc(name, cobra.NoFileCompletions) // fails only for an unknown flag
	}

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		argv, err := splitArguments(cmd, args, "DIR/NAME", "VALUE")
		if err != nil {
			return err
		}
		r := &registrar{registration: registration{Path: []byte(args[0]), Value: []byte(args[1])}, stopDelay: *stopDelay}
		if _, name := filepath.Split(args[0]); name == "" || name == "." || name == ".." {
			return exit.Usagef("register", "%s has no NAME after the directory", args[0])
		}

		switch hasCheck := cmd.Flags().Changed("check"); {
		case hasCheck && strings.TrimSpace(*script) == "":
			return exit.Usagef("register", "--check is empty")
		case !hasCheck && cmd.Flags().Changed("ttl"):
			return exit.Usagef("register", "--ttl needs --check")
		case !hasCheck && cmd.Flags().Changed("failures"):
			return exit.Usagef("register", "--failures needs --check")
		case *failures < 1:
			return exit.Usagef("register", "--failures must be at least 1")
		case argv == nil && cmd.Flags().Changed("stop-delay"):
			return exit.Usagef("register", "--stop-delay needs CMD")
		case *stopDelay < 0:
			return exit.Usagef("register", "--stop-delay must not be negative")
		case *ttl < minTTL:
			return exit.Usagef("register", "--ttl must be at least %v", minTTL)
		case hasCheck:
			r.check = &healthCheck{script: *script, ttl: *ttl, maxFailures: *failures}
			r.registration.TTL = *ttl
		}

		if argv != nil {
			if r.program, err = findProgram("register", argv); err != nil {
				return err
			}
			r.program.isMain = true
		}
		err = supervise.ReapOrphansDuring(r.run)
		supervise.DieLikeCommand(err)
		return err
	}
	return cmd
}
