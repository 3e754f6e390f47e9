package controldir

import (
	"strconv"
	"syscall"
	"time"

	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/job"
	"github.com/lockfs/lockfs/lockd/state"
)

// jobsFile is .lockfs/jobs. It has a `job` line for each scheduled job, provided that the caller
// may see and read the job's file. Each file owner gets at most maxJobsText bytes of these
// lines. If an owner has more jobs than fit, an `omitted` line says so. Any other job that
// needs attention gets a `hidden` line.
type jobsFile struct{ publicFile }

// maxJobsText limits how many bytes of .lockfs/jobs can describe one user's scheduled jobs, so that
// no user can crowd out the others. It is enough for about 20,000 jobs.
const maxJobsText = 4 << 20

func (r jobsFile) open(f *FS, c *lockd.Call, flags uint32) (virtualfile.File, syscall.Errno) {
	return r.openFor(f, c, 0, flags)
}

func (jobsFile) openFor(f *FS, c *lockd.Call, named uint64, _ uint32) (virtualfile.File, syscall.Errno) {
	leave, errno := f.options.Shared.listingTurns.Enter(c)
	if errno != 0 {
		return nil, errno
	}
	defer leave()

	var text []byte
	v := f.host.View()
	now := time.Now()
	reader := f.options.Permissions.VisibilityOf(c).Naming(named)
	bytesByOwner := map[uint32]int{}
	for n := range v.JobFiles() {
		if bytesByOwner[n.UID] > maxJobsText || !reader.CanRead(n) {
			continue
		}
		line := jobLine(v, n, now)
		bytesByOwner[n.UID] += len(line)
		if bytesByOwner[n.UID] > maxJobsText {
			line = keyValueWords("omitted")
			line.add("uid", strconv.FormatUint(uint64(n.UID), 10))
		}
		text = append(append(text, line...), '\n')
	}
	return &virtualfile.Text{Bytes: append(text, hiddenJobLines(v, reader, now)...)}, 0
}

// hiddenJobCost is what examining a hidden job counts toward its owner's maxJobsText. It is about
// the length of a `job` line, so that hidden jobs cannot cause more work than visible ones.
const hiddenJobCost = 200

// hiddenJobLines returns a line for each job that needs attention, but that the reader may not
// read.
func hiddenJobLines(v *state.View, reader permission.Visibility, now time.Time) (text []byte) {
	costByOwner := map[uint32]int{}
	for n := range v.JobFiles() {
		if costByOwner[n.UID] > maxJobsText || reader.CanRead(n) {
			continue
		}
		costByOwner[n.UID] += hiddenJobCost
		if !job.StatusOf(v, n).NeedsAttention(now) {
			continue
		}
		line := hiddenLine(v, reader, n.Parent)
		costByOwner[n.UID] += len(line)
		text = append(append(text, line...), '\n')
	}
	return text
}

// hiddenLine stands for a problem in a directory. It names only the closest directory that the
// reader can see, so that a check of one directory can ignore the problems of others.
func hiddenLine(v *state.View, reader permission.Visibility, ino uint64) keyValueWords {
	line := keyValueWords("hidden")
	line.add("directory", v.Path(reader.ClosestVisibleDir(ino)))
	return line
}

func jobLine(v *state.View, n *state.Node, now time.Time) keyValueWords {
	s, w := job.StatusOf(v, n), keyValueWords("job")
	addTime := func(key string, t time.Time) {
		if !t.IsZero() {
			w.add(key, t.UTC().Format(time.RFC3339))
		}
	}
	w.add("path", v.Path(n.Ino))
	w.add("state", string(s.State(now)))
	w.add("uid", strconv.FormatUint(uint64(n.UID), 10))
	w.add("period", s.Period)
	w.add("host", s.Host)
	addTime("started", s.StartTime)
	addTime("ended", s.End)
	if took, ok := s.Duration(now); ok {
		w.add("took-seconds", strconv.FormatInt(int64(took/time.Second), 10))
	}
	if s.ExitCode != nil {
		w.add("exit", strconv.Itoa(*s.ExitCode))
	}
	addTime("last-success", s.LastSuccess)
	addTime("overdue", s.Overdue)
	if s.LastRun.Outcome != s.State(now) {
		w.add("last-run", string(s.LastRun.Outcome))
	}
	if s.IsRetrying() {
		w.add("previous-failure", string(s.PreviousFailure))
	}
	return w
}
