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

// pageJobsRead limits how many jobs are read to build the status page. It applies separately to the
// jobs that every user may see and to those that the page hides, so that hidden jobs cannot use up
// the whole limit.
const pageJobsRead = 10_000

// Jobs is the part of the status page that lists scheduled jobs. It includes only jobs whose files
// are world-readable and whose paths match the page's filter.
type Jobs struct {
	List []Job `json:"list"` // those that need attention first, then by path
	More bool  `json:"more"` // the page leaves some out
}

// JobCounts holds the status page's totals for all jobs. They include hidden jobs, which the page
// omits because not every user may read their files. The totals reveal no more than the metrics do.
// They must not depend on the page's path filter, or a viewer could guess a hidden path letter by
// letter.
type JobCounts struct {
	Total               int  `json:"total"`
	NeedAttention       int  `json:"need-attention"`
	Hidden              int  `json:"hidden"`
	HiddenNeedAttention int  `json:"hidden-need-attention"`
	More                bool `json:"more"` // the counts are too low: there are more jobs than one page reads

	firstNeedy []Job // up to maxNamed public jobs that need attention
}

// A Job is a row of `lockfs jobs`. It never includes the job's output, which can contain secrets.
type Job struct {
	Path
	Run                      // the latest run, except that State can also be overdue
	NeedsAttention bool      `json:"needs-attention"`
	Running        bool      `json:"running,omitempty"` // also true while State is overdue
	Period         string    `json:"period,omitempty"`
	LastSuccess    time.Time `json:"last-success,omitzero"`
	Overdue        time.Time `json:"overdue,omitzero"` // when it becomes overdue, or became so
	Runs           []Run     `json:"runs,omitempty"`   // newest first

	file *state.Node
}

// A Run is one run of a job.
type Run struct {
	State    job.State `json:"state"`
	Host     string    `json:"host,omitempty"`
	Started  time.Time `json:"started,omitzero"`
	Took     *int64    `json:"took-seconds,omitempty"`
	ExitCode *int      `json:"exit,omitempty"`
}

// PublicJobs lists the jobs that every user on this machine is allowed to see and whose paths
// match the filter. It also returns totals, which include the jobs that are not listed. If
// none of the mounts is accessible to all users, no job is public and the list is nil.
func PublicJobs(v *state.View, mounts []*fs.Mounted, filter Filter, now time.Time) (*Jobs, JobCounts) {
	var counts JobCounts
	mount := slices.IndexFunc(mounts, isPublic)
	public := []Job{} // non-nil, so that JSON shows []
	for n := range v.JobFiles() {
		isHidden := mount < 0 || !mounts[mount].FS().IsWorldReadable(n)
		read := len(public)
		if isHidden {
			read = counts.Hidden
		}
		if read == pageJobsRead {
			counts.More = true
			continue
		}
		j := newJob(v, n, now)
		counts.add(j, isHidden)
		if !isHidden {
			j.Path = NewPath(v.Path(n.Ino))
			public = append(public, j)
		}
	}
	if mount < 0 {
		return nil, counts
	}

	slices.SortFunc(public, compareJobs)
	counts.firstNeedy = slices.Clone(public[:min(counts.NeedAttention-counts.HiddenNeedAttention, maxNamed)])
	isCut := counts.More && len(public) == pageJobsRead
	public = slices.DeleteFunc(public, func(j Job) bool { return !filter.matches(j.Path.Path) })

	jobs := &Jobs{List: slices.Clone(firstRows(public)), More: isCut || len(public) > pageRows}
	for i := range jobs.List {
		jobs.List[i].addRuns(v, now)
	}
	return jobs, counts
}

func (c *JobCounts) add(j Job, isHidden bool) {
	c.Total++
	if isHidden {
		c.Hidden++
	}
	if j.NeedsAttention {
		c.NeedAttention++
	}
	if j.NeedsAttention && isHidden {
		c.HiddenNeedAttention++
	}
}

func compareJobs(a, b Job) int {
	switch {
	case a.NeedsAttention == b.NeedsAttention:
		return strings.Compare(a.Text, b.Text)
	case a.NeedsAttention:
		return -1
	}
	return 1
}

// newJob returns the status page's row for the job file n. It leaves the Path and Runs fields
// unset.
func newJob(v *state.View, n *state.Node, now time.Time) Job {
	s := job.StatusOf(v, n)
	last := Run{State: s.State(now), Host: output.Printable(s.Host), Started: s.StartTime, Took: wholeSeconds(s.Duration(now)), ExitCode: s.ExitCode}
	return Job{Run: last, NeedsAttention: s.NeedsAttention(now), Running: s.Outcome == job.Running, Period: output.Printable(s.Period),
		LastSuccess: s.LastSuccess, Overdue: encodableTime(s.Overdue), file: n}
}

func (j *Job) addRuns(v *state.View, now time.Time) {
	runs, _ := job.RunsOf(v, j.file) // a malformed history still yields the last run
	for _, r := range runs {
		j.Runs = append(j.Runs, Run{State: r.Outcome, Host: output.Printable(r.Host), Started: r.StartTime,
			Took: wholeSeconds(r.Duration(now)), ExitCode: r.ExitCode})
	}
}

func wholeSeconds(d time.Duration, isKnown bool) *int64 {
	if !isKnown {
		return nil
	}
	return new(int64(d / time.Second))
}

// encodableTime returns t, or the zero time if JSON cannot represent it. Anybody who can write to a
// job's file can store arbitrary times in it, and one bad time would break all of status.json.
func encodableTime(t time.Time) time.Time {
	if _, err := t.MarshalText(); err != nil {
		return time.Time{}
	}
	return t
}
