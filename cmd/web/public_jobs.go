package web

import (
	"slices"
	"strings"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/fs"
	"github.com/lockfs/lockfs/lockd/job"
	"github.com/lockfs/lockfs/lockd/state"
)

// pageJobsRead limits the jobs that are read for one page.
const pageJobsRead = 10_000

// Jobs are the scheduled jobs whose files anyone may read, and whose paths contain the filter.
type Jobs struct {
	List []Job `json:"list"` // those that need attention first, then by path
	More bool  `json:"more"` // the page leaves some out
}

// A Job is a row of `lockfs jobs`.
type Job struct {
	Path
	State          job.State `json:"state"`
	NeedsAttention bool      `json:"needs-attention"`
	Host           string    `json:"host,omitempty"`
	Started        time.Time `json:"started,omitzero"`
	Took           *int64    `json:"took-seconds,omitempty"`
	ExitCode       *int      `json:"exit,omitempty"`
	LastSuccess    time.Time `json:"last-success,omitzero"`
}

// PublicJobs is PublicLocks for jobs.
func PublicJobs(v *state.View, mounts []*fs.Mounted, filter string, now time.Time) *Jobs {
	i := slices.IndexFunc(mounts, isPublic)
	if i < 0 {
		return nil
	}
	jobs, read := &Jobs{List: []Job{}}, 0 // not nil: JSON shows it
	for n := range v.JobFiles() {
		if !mounts[i].FS().IsWorldReadable(n) {
			continue
		}
		if read++; read > pageJobsRead {
			break
		}
		if path := NewPath(v.Path(n.Ino)); strings.Contains(path.Text, filter) {
			jobs.List = append(jobs.List, newJob(path, job.StatusOf(v, n), now))
		}
	}
	slices.SortFunc(jobs.List, func(a, b Job) int {
		switch {
		case a.NeedsAttention == b.NeedsAttention:
			return strings.Compare(a.Text, b.Text)
		case a.NeedsAttention:
			return -1
		}
		return 1
	})
	jobs.More = read > pageJobsRead || len(jobs.List) > pageRows
	jobs.List = slices.Clone(jobs.List[:min(len(jobs.List), pageRows)])
	return jobs
}

func newJob(path Path, s job.Status, now time.Time) Job {
	j := Job{Path: path, State: s.State(now), NeedsAttention: s.State(now).NeedsAttention(), Host: output.Printable(s.Host),
		Started: s.StartTime, ExitCode: s.ExitCode, LastSuccess: s.LastSuccess}
	if took, ok := s.Duration(now); ok {
		j.Took = new(int64(took / time.Second))
	}
	return j
}
