package cluster

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/loopaddr"
)

// workers creates transient hosts that join an existing cluster.
type workers struct {
	join    string // gossip address of a voter
	network string // address prefix of the workers
}

func newWorkers(c *harness.Cluster) workers {
	ip, _, _ := strings.Cut(c.Hosts[0].Status()["address"], ":")
	return workers{fmt.Sprintf("%s:%d", ip, loopaddr.GossipPort), loopaddr.ReserveNet()}
}

// prepare returns a transient host that has not been started yet. As in a cloud, its name is
// derived from its address.
func (w workers) prepare(t *testing.T, number int) *harness.Daemon {
	ip := fmt.Sprintf("%s.%d", w.network, number)
	return harness.Prepare(t, harness.Options{Views: []string{"lock"}, Bind: fmt.Sprintf("%s:%d", ip, loopaddr.Port), Args: []string{
		"--transient", "--name", fmt.Sprint("worker", number), "--join", w.join, "--gossip", fmt.Sprintf("%s:%d", ip, loopaddr.GossipPort),
		"--session-ttl", harness.LongTTL.String(),
	}})
}

// TestWorkersComeAndGo checks that a series of transient hosts can join under the same name, each
// replacing the previous one in the host list. It runs several such series concurrently.
//
// In the long version (make test-workers), LOCKFS_TEST_WORKER_NAMES sets the number of series, and
// each has ten hosts. That version also checks that each host gets its first lock soon after
// startup. The final host of each series has no replacement, but must still be removed eventually.
func TestWorkersComeAndGo(t *testing.T) {
	names, _ := strconv.Atoi(os.Getenv("LOCKFS_TEST_WORKER_NAMES")) // 0: the short run
	isLong, generations := names > 0, 10
	if !isLong {
		t.Parallel()
		names, generations = 2, 2
	}

	c := harness.StartCluster(t, harness.ClusterOptions{})
	w := newWorkers(c)
	var (
		mu    sync.Mutex
		times []time.Duration
		all   sync.WaitGroup
	)

	for number := 1; number <= names; number++ {
		all.Go(func() {
			for generation := range generations {
				t.Run(fmt.Sprint(number, ".", generation), func(t *testing.T) {
					d, began := w.prepare(t, number), time.Now()
					d.Start()
					d.MustRunScript(t, `flock $M/job true`)
					mu.Lock()
					times = append(times, time.Since(began))
					mu.Unlock()
					d.Terminate()
					if code := d.WaitExit(time.Minute); code != 0 {
						t.Errorf("exit code %d", code)
					}
				})
			}
		})
	}
	all.Wait()

	awaitMembers := func(limit time.Duration, want int) {
		harness.WaitUntil(t, limit, fmt.Sprint(want, " members"), func() (string, bool) {
			list := c.Hosts[0].MustRunScript(t, `ls $M/.lockfs/hosts`)
			if isLong {
				time.Sleep(time.Second)
			}
			return list, len(strings.Fields(list)) == want
		})
	}
	awaitMembers(time.Minute, 3+names)
	if facts := c.Hosts[0].HostStatus("worker1"); facts["transient"] != "1" || facts["role"] != "nonvoter" {
		t.Errorf("a worker is listed as %v", facts)
	}

	if !isLong || t.Failed() {
		return
	}
	slices.Sort(times)
	t.Logf("%d workers had a lock after %v (median), and at most %v", len(times), times[len(times)/2], slices.Max(times))
	if slices.Max(times) > 5*time.Second {
		t.Errorf("the slowest worker got its first lock after %v, want at most 5 s", slices.Max(times))
	}

	began := time.Now()
	awaitMembers(11*time.Minute, 3)
	t.Logf("the last worker was removed after %v", time.Since(began).Round(time.Second))
}

func TestWorkerIsKeptForItsPersistentSlot(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 1})
	w := newWorkers(c)
	old := w.prepare(t, 1)
	old.Start()
	old.MustRunScript(t, harness.Binary()+` run --slots 1 --persistent $M/reboot true`)
	old.Terminate()
	old.WaitExit(time.Minute)
	next := w.prepare(t, 1)
	next.Launch()
	harness.WaitUntil(t, time.Minute, "the refusal", func() (string, bool) {
		log := next.Log()
		return log, strings.Contains(log, "a persistent slot")
	})
	c.Hosts[0].MustRunScript(t, harness.Binary()+` revoke $M/reboot/1`)
	next.WaitReady(time.Minute)
}
