package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/cmd/internal/run"
	"github.com/lockfs/lockfs/lockd/job"
)

func jobsCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "jobs [PATH]",
		Short: "list scheduled jobs and their outcomes",
		Long: `jobs lists the lockfs run --once-per jobs at or below PATH, with the outcome of each job's last run
on any host. PATH can also be a name from the list. Jobs whose files you cannot read are not listed,
but are counted if they need attention. The states are:

  running       the command has started, and its lock is held; after a failure, it is shown as
                failed,running or interrupted,running, and still needs attention
  ok            the command exited with 0
  failed        the command exited with another code, or could not be started
  interrupted   run was killed or lost its lock, for example because its host died
  overdue       its last success ended more than two periods (or --overdue-after) ago; shown as
                overdue,running if it has started again
  unknown       no outcome was recorded, for example after -F

--history lists the last 30 runs of each job, newest first. --output prints the last 3 KiB of output
from the latest unsuccessful run that stored any; see lockfs run --keep-output. Only root and the
user who ran the job can read it.

--reset lets the job at PATH run again in this period: the next lockfs run starts it, on any host.
It also clears a failure, and keeps the history. It waits for the job's lock, so for a run that is
still going, or a hold. To retire a job, remove its file.`,
		Example: `  lockfs jobs --check --quiet             # in a crontab: cron mails only if something is wrong
  lockfs jobs --history /locks/backup
  lockfs jobs --output /locks/backup
  lockfs jobs --reset /locks/backup       # then start the job as usual`,
		Args: argumentCount(0, 1, "PATH"),
		Annotations: exitCodes("0   success, even if the list is empty", "1   with --check: a job has failed, was interrupted or is overdue",
			"64  PATH is required because there are several mounts", "65  no permission to see PATH, the list is incomplete, or an attribute is malformed",
			"66  PATH cannot be opened, or has no stored output, or no job to reset",
			"69  PATH is not in a lockfs mount, or its daemon is not running",
			"74  this host cannot reach its cluster, so the list may be out of date"),
	}
	asJSON := jsonFlag(cmd.Flags())
	isCheck := cmd.Flags().Bool("check", false, "exit with 1 if a job needs attention")
	isQuiet := cmd.Flags().BoolP("quiet", "q", false, "list only the jobs that need attention, and print nothing if there are none")
	showsHistory := cmd.Flags().Bool("history", false, "list the recent runs")
	showsOutput := cmd.Flags().Bool("output", false, "print the stored output of the job at PATH")
	isReset := cmd.Flags().Bool("reset", false, "let the job at PATH run again in this period")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		hasOtherOption := *showsHistory || *isCheck || *isQuiet || *asJSON
		if *showsOutput && (len(args) == 0 || hasOtherOption) {
			return exit.Usagef("jobs", "--output needs the PATH of one job, and no other option")
		}
		if *isReset && (firstArgument(args) == "" || hasOtherOption || *showsOutput) {
			return exit.Usagef("jobs", "--reset needs the PATH of one job, and no other option")
		}
		m, path, err := findTreePath("jobs", firstArgument(args))
		if err != nil {
			return err
		}

		fault := m.DescribeStaleView()
		switch {
		case *isReset && fault != "":
			return &exit.Error{Op: "jobs", Path: m.PathInMount(path), What: fault, Do: "run the command on another host", Code: exit.Lost}
		case *isReset:
			return run.ResetJob(m.PathInMount(path))
		}
		if fault != "" {
			output.Linef(cmd.ErrOrStderr(), "lockfs: jobs: %s; the list may be out of date", fault)
		} else if err := checkJobsVisible(m, path); err != nil {
			return err
		}
		if *showsOutput {
			err := printJobOutput(cmd, m.PathInMount(path))
			if fault != "" {
				exit.Report(cmd.ErrOrStderr(), err)
				return exit.Status(exit.Lost)
			}
			return err
		}

		list, err := m.Jobs("jobs", path)
		if err != nil {
			return err
		}
		if list.Hidden > 0 {
			output.Linef(cmd.ErrOrStderr(), "lockfs: jobs: %s; ask as root, or pass the directory of your own jobs", describeHiddenJobs(list.Hidden))
		}
		jobs := list.Jobs
		ownJob := findEnclosingJob()
		needsAttention := func(j control.Fields) bool {
			// A check that runs as a job must ignore its own last failure, or it would fail forever.
			isRetrying := j.Get("previous-failure") != "" && j.Get("path") != ownJob
			return isRetrying || job.State(j.Get("state")).NeedsAttention()
		}
		if *isQuiet {
			jobs = slices.DeleteFunc(jobs, func(j control.Fields) bool { return !needsAttention(j) })
		}

		switch {
		case *isQuiet && len(jobs) == 0 && !*asJSON:
		case *showsHistory:
			err = printJobHistory(cmd.OutOrStdout(), m, path, jobs, *asJSON)
		case *asJSON:
			err = output.JSONList(cmd.OutOrStdout(), jobs)
		default:
			err = printJobs(cmd.OutOrStdout(), jobs, time.Now())
		}

		switch {
		case err != nil:
			return err
		case *isCheck && (list.Hidden > 0 || slices.ContainsFunc(jobs, needsAttention)):
			return exit.Status(exit.Busy)
		case fault != "": // a job may have failed elsewhere since contact was lost
			return exit.Status(exit.Lost)
		case list.OmittedUIDs != nil:
			return &exit.Error{Op: "jobs", What: "the list is incomplete, because the user " + list.OmittedUIDs[0] + " owns too many jobs",
				Do: "remove the files of retired jobs", Code: exit.Refused}
		}
		return nil
	}
	return cmd
}

// findEnclosingJob returns the listed path of the lock under which `lockfs run` has started this
// process, or "" if there is none.
func findEnclosingJob() string {
	if file := os.Getenv("LOCKFS_PATH"); file != "" {
		if _, path, err := control.Locate("jobs", file); err == nil {
			return "/" + path
		}
	}
	return ""
}

func describeHiddenJobs(count int) string {
	if count == 1 {
		return "1 job that you may not read needs attention"
	}
	return fmt.Sprintf("%d jobs that you may not read need attention", count)
}

// checkJobsVisible returns an error if path does not exist, or if the user lacks permission to see
// the jobs there. Otherwise `lockfs jobs --check` would see no jobs, and would report success even
// if some had failed.
func checkJobsVisible(m control.Mount, path string) error {
	isDir, err := m.IsDir(path)
	if err != nil {
		return exit.Of("jobs", m.PathInMount(path), err)
	}
	if isDir {
		err = unix.Faccessat(unix.AT_FDCWD, m.PathInMount(path), unix.X_OK, unix.AT_EACCESS)
	} else {
		_, err = readJobAttribute(m.PathInMount(path), job.Attribute) // access(2) does not know about squash-root
	}
	if errors.Is(err, unix.EACCES) {
		return &exit.Error{Op: "jobs", Path: m.PathInMount(path), What: "no permission", Do: "ask as a user who can read the job files", Code: exit.Refused}
	}
	return nil
}

func printJobs(w io.Writer, jobs []control.Fields, now time.Time) error {
	rows := [][]string{{"JOB", "STATE", "HOST", "STARTED", "TOOK", "EXIT", "LAST SUCCESS"}}
	for _, j := range jobs {
		state := j.Get("state")
		if state == string(job.Overdue) && j.Get("last-run") == string(job.Running) {
			state += "," + string(job.Running) // one word, for awk(1)
		} else if failure := j.Get("previous-failure"); failure != "" {
			state = failure + "," + state
		}
		rows = append(rows, []string{j.Get("path"), state, cmp.Or(j.Get("host"), "-"), formatDay(now, control.ParseTime(j.Get("started"))),
			formatElapsed(j.Get("took-seconds")), cmp.Or(j.Get("exit"), "-"), formatDay(now, control.ParseTime(j.Get("last-success")))})
	}
	return output.Table(w, rows)
}

// formatDay formats t as "today 03:00", "yesterday 03:00" or "2 days ago", in now's time zone.
// Times in the future or at least 100 days old get a full date.
func formatDay(now, t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	t = t.In(now.Location())
	date := func(t time.Time) time.Time { return time.Date(t.Year(), t.Month(), t.Day(), 0, 0, 0, 0, time.UTC) }
	switch days := int(date(now).Sub(date(t)).Hours() / 24); {
	case days == 0:
		return t.Format("today 15:04")
	case days == 1:
		return t.Format("yesterday 15:04")
	case days > 1 && days < 100:
		return fmt.Sprintf("%d days ago", days)
	}
	return t.Format("2006-01-02 15:04")
}

// formatElapsed formats a decimal number of seconds as 2s, 41m or 3h5m, or as "-" if it is invalid.
func formatElapsed(seconds string) string {
	switch d, err := time.ParseDuration(seconds + "s"); {
	case err != nil:
		return "-"
	case d < time.Minute:
		return d.String()
	case d < time.Hour:
		return fmt.Sprintf("%dm", d/time.Minute)
	default:
		return fmt.Sprintf("%dh%dm", d/time.Hour, d%time.Hour/time.Minute)
	}
}
