package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/control"
)

func TestJobsTable(t *testing.T) {
	var jobs []control.Fields
	for _, line := range []string{
		"job path=/backup state=ok host=host2 started=2027-02-02T23:30:00Z took-seconds=2470 exit=0 last-success=2027-02-02T23:30:00Z",
		"job path=/report state=failed host=host1 started=2027-02-02T22:30:00Z took-seconds=2 exit=3 last-success=2027-02-01T05:00:00Z",
		"job path=/stuck state=overdue host=host3 started=2027-02-03T04:55:00Z took-seconds=11100 last-success=2020-01-01T00:00:00Z",
		"job path=/emptied state=unknown",
	} {
		_, fields := control.ParseWords(line)
		jobs = append(jobs, fields)
	}
	const want = `JOB       STATE    HOST   STARTED          TOOK  EXIT  LAST SUCCESS
/backup   ok       host2  today 00:30      41m   0     today 00:30
/report   failed   host1  yesterday 23:30  2s    3     2 days ago
/stuck    overdue  host3  today 05:55      3h5m  -     2020-01-01 01:00
/emptied  unknown  -      -                -     -     -
`
	var got strings.Builder
	if err := printJobs(&got, jobs, time.Date(2027, 2, 3, 9, 0, 0, 0, time.FixedZone("", 3600))); err != nil || got.String() != want {
		t.Errorf("printJobs returned %v and printed:\n%swant:\n%s", err, &got, want)
	}
}
