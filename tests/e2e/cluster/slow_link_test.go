package cluster

import (
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestSlowLink checks that a restarted host can catch up over a very slow link. The transfer takes
// longer than raft's timeout for one message. The test covers catching up from the log and from a
// snapshot.
func TestSlowLink(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Network: true})
	leader := c.Leader()
	slow := c.OtherHosts(leader)[0]
	writer, reader := c.Hosts[leader], c.Hosts[slow]
	for _, test := range []struct {
		name     string
		kilobits int
		write    func()
	}{
		{"snapshot", 800, func() {
			last := parseNumber(writer.Status()["log-last"])
			harness.WaitUntil(t, limit, "the log is truncated", func() (string, bool) {
				writer.MustRunScript(t, `for i in 1 2 1 2; do head -c 250000 /dev/urandom >$M/snapshot$i || exit; done`)
				first := writer.Status()["log-first"]
				return first, parseNumber(first) > last+1
			})
		}},
		{"log", 2000, func() {
			writer.MustRunScript(t, `for i in 1 2 3 4 5 6; do head -c 250000 /dev/urandom >$M/log$i || exit; done`)
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			reader.Terminate()
			reader.WaitExit(limit)
			test.write()
			c.Network.LimitRate(slow, test.kilobits)
			reader.Launch()
			reader.WaitReady(limit)
			sums := `cd $M && sha256sum ` + test.name + `*`
			want := writer.RunScript(t, sums, 0)
			if got := reader.RunScript(t, sums, 0); got != want || want.Code != 0 {
				t.Errorf("behind the slow link:\n%+v\nelsewhere:\n%+v", got, want)
			}
		})
	}
}
