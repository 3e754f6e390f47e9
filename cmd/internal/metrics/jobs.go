package metrics

import (
	"strconv"
	"time"

	"github.com/lockfs/lockfs/lockd/job"
	"github.com/lockfs/lockfs/lockd/state"
)

// Anyone can read the metrics, so jobs are only counted and never labeled by path.
var jobs = gauge("jobs", "Scheduled jobs in the cluster, by state and by the owner of the job's file.", "state", "uid")

// sendJobs emits metrics that count the periodic jobs (`lockfs run --once-per`) by owner and
// job.State. Counts of zero are included, and root is always listed as an owner.
func (g collection) sendJobs(v *state.View) {
	counts, now := map[uint32]map[job.State]uint64{0: {}}, time.Now()
	for n := range v.JobFiles() {
		if counts[n.UID] == nil {
			counts[n.UID] = map[job.State]uint64{}
		}
		counts[n.UID][job.StatusOf(v, n).State(now)]++
	}
	for uid, byState := range counts {
		for _, s := range job.States {
			g.sendCount(jobs, byState[s], string(s), strconv.FormatUint(uint64(uid), 10))
		}
	}
}
