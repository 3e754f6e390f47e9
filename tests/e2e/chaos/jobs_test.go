package chaos

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/lockfs/lockfs/lockd/job"
	"github.com/lockfs/lockfs/tests/support/clientproc"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// failJob is the workload for scheduled jobs. Each worker keeps retrying a job of its own, which
// fails with a different exit code each time. The job's history must list exactly those runs, and
// its stored output must come from the last one.
func failJob(p *process) error {
	file, code := filepath.Join(p.lockDir, p.name), 100+p.steps%25
	if err := os.Setenv("JOB_CODE", strconv.Itoa(code)); err != nil { // a retry must have the same arguments
		return err
	}
	printed, err := lockfsOutput("run", "-n", "--once-per", "month", "--retry-failed", "--keep-output", file,
		"sh", "-c", `printf $JOB_CODE; exit $JOB_CODE`)
	switch failure, hasExited := errors.AsType[*exec.ExitError](err); {
	case !hasExited:
		return fmt.Errorf("the job has not failed: %v", err)
	case printed == "" && (failure.ExitCode() == 1 || failure.ExitCode() == 74):
		_, err = lockfsOutput("jobs", p.lockDir) // -n may fail during an election, but the daemon must be up
		return err
	case failure.ExitCode() != code:
		return err
	}
	p.exitCodes = slices.Insert(p.exitCodes[:min(len(p.exitCodes), job.MaxRuns-1)], 0, code)

	history, historyErr := lockfsOutput("jobs", "--history", "--json", file)
	kept, outputErr := lockfsOutput("jobs", "--output", file)
	var runs []struct{ Exit int }
	if err := errors.Join(historyErr, outputErr, json.Unmarshal([]byte(history), &runs)); err != nil {
		return err
	}
	if kept != printed || !slices.EqualFunc(runs, p.exitCodes, func(r struct{ Exit int }, code int) bool { return r.Exit == code }) {
		return fmt.Errorf("after the exit codes %v, the output is %q and the history %s", p.exitCodes, kept, history)
	}
	clientproc.Print(doneLine)
	return nil
}

// lockfsOutput runs lockfs and returns its standard output. If the command fails, the returned
// error includes what it wrote to stderr.
func lockfsOutput(args ...string) (string, error) {
	out, err := exec.Command(harness.Binary(), args...).Output()
	if failure, hasExited := errors.AsType[*exec.ExitError](err); hasExited {
		err = fmt.Errorf("%w: %s", err, failure.Stderr)
	}
	return string(out), err
}
