package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
)

func servicesCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "services [PATH]",
		Short: "list services and the state of their members",
		Long: `services lists the services at or below PATH, with their members on all hosts. A service is a
directory in which a member has registered. Followers get only the members that are up or away, and
a service without such a member is down. The states of a member are:

  up            it is listed
  away          its daemon has stopped or is restarting; it stays listed for a minute
  failing       its check fails
  silent        it has not renewed within its TTL, for example because its process is stopped
  maintenance   lockfs maintenance has taken it out of service; while the replica is registered,
                its own state follows, as in maintenance,up

Members whose files you cannot read are only counted. So are services whose directories you cannot
list, if they are down.

To retire a service, remove its directory. To keep the directory, run
setfattr -x user.lockfs-service DIR instead.`,
		Example: `  lockfs services
  lockfs services --json /locks/web
  lockfs services --check --quiet         # in a crontab: cron mails only if a service is down`,
		Args: argumentCount(0, 1, "PATH"),
		Annotations: exitCodes("0   success, even if the list is empty", "1   with --check: a service is down",
			"64  PATH is required because there are several mounts", "65  no permission to see PATH, or the list is incomplete",
			"66  PATH does not exist, or is not a directory", "69  PATH is not in a lockfs mount, or its daemon is not running",
			"74  this host cannot reach its cluster, so the list may be out of date"),
		ValidArgsFunction: cobra.FixedCompletions(nil, cobra.ShellCompDirectiveFilterDirs),
	}
	asJSON := jsonFlag(cmd.Flags())
	isCheck := cmd.Flags().Bool("check", false, "exit with 1 if a service is down")
	isQuiet := cmd.Flags().BoolP("quiet", "q", false, "list only the services that are down, and print nothing if there are none")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		m, path, err := findTreePath("services", firstArgument(args))
		if err != nil {
			return err
		}
		fault := m.DescribeStaleView()
		if fault != "" {
			output.Linef(cmd.ErrOrStderr(), "lockfs: services: %s; the list may be out of date", fault)
		} else if err := checkServicesVisible(m, path); err != nil {
			return err
		}
		list, err := m.Services("services", path)
		if err != nil {
			return err
		}

		services := list.Services
		down := slices.DeleteFunc(slices.Clone(services), func(s control.Service) bool { return s.State != lockd.ServiceDown })
		if *isQuiet {
			services = down
		}
		switch {
		case *asJSON:
			err = output.JSONList(cmd.OutOrStdout(), services)
		case !*isQuiet || len(services) > 0:
			err = printServices(cmd.OutOrStdout(), services, time.Now())
		}
		reportDownServices(cmd.ErrOrStderr(), down, list.Hidden)

		switch {
		case err != nil:
			return err
		case *isCheck && len(down)+list.Hidden > 0:
			return exit.Status(exit.Busy)
		case fault != "":
			return exit.Status(exit.Lost)
		case list.OmittedUIDs != nil:
			return &exit.Error{Op: "services", What: "the list is incomplete, because the services of the user " + list.OmittedUIDs[0] + " are too large",
				Do: "remove retired services, and keep other files out of their directories", Code: exit.Refused}
		}
		return nil
	}
	return cmd
}

// checkServicesVisible returns an error unless path is a directory that the user may search.
// Otherwise `lockfs services --check` would see no services, and would report success.
func checkServicesVisible(m control.Mount, path string) error {
	inMount := m.PathInMount(path)
	isDir, err := m.IsDir(path)
	if isDir {
		err = unix.Faccessat(unix.AT_FDCWD, inMount, unix.X_OK, unix.AT_EACCESS)
	}
	switch {
	case errors.Is(err, unix.EACCES):
		return &exit.Error{Op: "services", Path: inMount, Do: "ask as a user who can list the service's directory", Err: err}
	case errors.Is(err, unix.ENOENT):
		return &exit.Error{Op: "services", Path: inMount, Do: "run lockfs services without PATH to list all services", Err: err}
	case err != nil:
		return exit.Of("services", inMount, err)
	case !isDir:
		return &exit.Error{Op: "services", Path: inMount, What: "not a directory", Do: "pass the service's directory", Code: exit.NoInput}
	}
	return nil
}

func reportDownServices(w io.Writer, down []control.Service, hidden int) {
	for _, s := range down {
		remedy := "remove its directory"
		if s.Path == "/" {
			remedy = "remove the mount point's attribute " + state.XattrService
		}
		output.Linef(w, "lockfs: services: %s has no listed member; if it is retired, %s", s.Path, remedy)
	}
	if hidden == 1 {
		output.Linef(w, "lockfs: services: 1 service that you may not list is down; ask as root, or pass your own directory")
	} else if hidden > 1 {
		output.Linef(w, "lockfs: services: %d services that you may not list are down; ask as root, or pass your own directory", hidden)
	}
}

// printServices prints one row for each member. A service without members gets a row too.
func printServices(w io.Writer, services []control.Service, now time.Time) error {
	rows := [][]string{{"SERVICE", "MEMBER", "STATE", "FOR", "PROCESS", "VALUE", "REASON"}}
	hasReason := false
	for _, s := range services {
		for _, m := range s.Members {
			rows = append(rows, memberRow(s.Path, m, now))
			hasReason = hasReason || m.Reason != ""
		}
		if s.Hidden > 0 {
			rows = append(rows, []string{s.Path, fmt.Sprintf("(%d)", s.Hidden), "hidden", "-", "-", "-", "-"})
		} else if len(s.Members) == 0 {
			rows = append(rows, []string{s.Path, "-", string(s.State), "-", "-", "-", "-"})
		}
	}
	if !hasReason {
		for i, row := range rows {
			rows[i] = row[:len(row)-1]
		}
	}
	return output.Table(w, rows)
}

func memberRow(service string, m control.ServiceMemberJSON, now time.Time) []string {
	state := string(m.State)
	if m.Health != "" {
		state += "," + string(m.Health) // one word, for awk(1)
	}
	process := "-"
	if m.Host != "" {
		process = fmt.Sprintf("%s:%d", m.Host, m.PID)
	}
	value := strings.TrimSuffix(m.Value, "\n")
	return []string{service, m.Name, state, control.Age(now, m.Since), process, cmp.Or(value, "-"), cmp.Or(m.Reason, "-")}
}
