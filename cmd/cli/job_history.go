package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/lockd/job"
)

// A listedRun is a row of `lockfs jobs --history`. Its fields match those of `lockfs jobs --json`.
type listedRun struct {
	Path      string    `json:"path"`
	PathBytes []byte    `json:"path-bytes,omitempty"`
	State     job.State `json:"state"`
	Host      string    `json:"host"`
	Started   time.Time `json:"started"`
	Ended     time.Time `json:"ended,omitzero"`
	Took      *int64    `json:"took-seconds,omitempty"`
	ExitCode  *int      `json:"exit,omitempty"`
}

// printJobHistory prints the recent runs of the jobs at or below path. If one job's history cannot
// be read, it still prints the rest and then returns the error.
func printJobHistory(w io.Writer, m control.Mount, path string, jobs []control.Fields, asJSON bool) error {
	var list []listedRun
	var errs []error
	now, rows := time.Now(), [][]string{{"JOB", "STARTED", "HOST", "TOOK", "RESULT"}}
	for _, j := range jobs {
		runs, err := readRuns(m.PathInMount(j.Get("path")), j)
		errs = append(errs, err)
		for _, r := range runs {
			l := listedRun{Path: j.Get("path"), PathBytes: control.NonUTF8(j.Get("path")), State: r.Outcome, Host: r.Host,
				Started: r.StartTime.UTC(), Ended: r.End.UTC(), ExitCode: r.ExitCode}
			took := "-"
			if d, isKnown := r.Duration(now); isKnown {
				l.Took = new(int64(d / time.Second))
				took = formatElapsed(strconv.FormatInt(*l.Took, 10))
			}
			list, rows = append(list, l), append(rows, []string{l.Path, formatStart(now, r.StartTime), r.Host, took, describeResult(r)})
		}
	}

	if asJSON {
		return errors.Join(append(errs, output.JSONList(w, list))...)
	}

	// Omit the JOB column if path names a single job.
	if len(jobs) == 1 && jobs[0].Get("path") == "/"+path {
		for i := range rows {
			rows[i] = rows[i][1:]
		}
	}
	return errors.Join(append(errs, output.Table(w, rows))...)
}

// readRuns returns a job's history, including its latest run. The caller passes the daemon's entry
// for the job from .lockfs/jobs. If the latest run has no recorded end, only that entry shows
// whether the run is still in progress.
func readRuns(file string, listed control.Fields) (job.History, error) {
	// The record is read last, so that it is never older than the history.
	text, historyErr := readJobAttribute(file, job.HistoryAttribute)
	recordText, recordErr := readJobAttribute(file, job.Attribute)
	if err := cmp.Or(historyErr, recordErr); err != nil {
		return nil, exit.Of("jobs", file, err)
	}

	history, err := job.ParseHistory(text)
	if err != nil {
		err = &exit.Error{Op: "jobs", Path: file, What: err.Error(), Do: "the job's next run starts a new history", Code: exit.Refused}
	}

	record, _ := job.ParseRecord(recordText) // the history ignores a zero record
	outcome := job.State(cmp.Or(listed.Get("last-run"), listed.Get("state")))
	if outcome == job.OK || outcome == job.Failed {
		outcome = job.Running // a record with no end is newer than the listing
	}
	return history.With(record.Run(outcome)), err
}

// readJobAttribute reads an extended attribute of a job file. It returns nil if the attribute is
// missing.
func readJobAttribute(file, name string) ([]byte, error) {
	text := make([]byte, 64<<10) // XATTR_SIZE_MAX
	size, err := unix.Getxattr(file, name, text)
	if errors.Is(err, unix.ENODATA) {
		return nil, nil
	}
	return text[:max(size, 0)], err
}

// formatStart formats a start time like formatDay, but always includes the time of day.
func formatStart(now, t time.Time) string {
	if day := formatDay(now, t); !strings.HasSuffix(day, "ago") {
		return day
	}
	return t.In(now.Location()).Format("Jan 2 15:04")
}

func describeResult(r job.Run) string {
	if r.Outcome == job.Failed {
		return fmt.Sprintf("failed (exit %d)", *r.ExitCode)
	}
	return string(r.Outcome)
}

// printJobOutput prints a job's stored output. On standard error, it says which run produced that
// output, because later runs may have succeeded or stored nothing.
func printJobOutput(cmd *cobra.Command, file string) error {
	text, err := readJobAttribute(file, job.OutputAttribute)
	if errors.Is(err, unix.EACCES) {
		return &exit.Error{Op: "jobs", Path: file, What: "no permission", Code: exit.Refused,
			Do: "only root and the user who ran the job can read its output"}
	} else if err != nil {
		return exit.Of("jobs", file, err)
	}
	if text == nil {
		return &exit.Error{Op: "jobs", Path: file, What: "no output is stored", Code: exit.NoInput,
			Do: "lockfs run --keep-output stores it when the command does not succeed, unless run itself is killed"}
	}

	kept, err := job.ParseOutput(text)
	if err != nil {
		return &exit.Error{Op: "jobs", Path: file, What: err.Error(), Code: exit.Refused,
			Do: "remove it with setfattr -x " + job.OutputAttribute}
	}
	output.Linef(cmd.ErrOrStderr(), "lockfs: jobs %s: output of the run on %s, started %s: %s", file, kept.Run.Host,
		formatStart(time.Now(), kept.Run.StartTime), describeResult(kept.Run))

	// On a terminal, escape control characters other than tabs and line endings.
	w := cmd.OutOrStdout()
	if f, isFile := w.(*os.File); isFile && term.IsTerminal(int(f.Fd())) {
		for line := range strings.Lines(string(kept.Bytes)) {
			cells := strings.Split(strings.TrimSuffix(strings.TrimSuffix(line, "\n"), "\r"), "\t")
			for i := range cells {
				cells[i] = output.Printable(cells[i])
			}
			fmt.Fprintln(w, strings.Join(cells, "\t"))
		}
		return nil
	}
	_, err = w.Write(kept.Bytes)
	return err
}
