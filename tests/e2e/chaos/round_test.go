package chaos

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/clientproc"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// round is one run of all workloads on one cluster, with one kind of fault injected.
type round struct {
	t        *testing.T
	cluster  *harness.Cluster
	kind     faultKind
	programs string // directory of the compiled C workers
	journals string // directory of the journals; see writers_test.go
	workers  []*worker

	lossHost int // the host whose workers may currently get errors, or -1
	restarts int // number of worker restarts

	reloads, givenUp int
	longestReload    time.Duration
}

// worker is a process that runs one workload on one host.
type worker struct {
	*clientproc.Process
	workerPlace
	work        *work
	formerLines []string // output of its earlier processes, which exited with an error
}

func (w *worker) String() string { return w.work.name + " on host " + harness.HostName(w.host) }

func (w *worker) hasEnded() bool {
	select {
	case <-w.Exited():
		return true
	default:
		return false
	}
}

// workerPlace is the host on which a worker runs, and the user that it runs as. Workers that are
// written in C ignore the user and run as root.
type workerPlace struct{ host, uid int }

// workerPlaces lists the host and user for each worker of a workload. Two workers share a host, so
// that locks are also passed between the processes of one host.
var workerPlaces = []workerPlace{{0, 0}, {0, 61001}, {1, 0}, {2, 61002}}

// buildPrograms builds libdlm and the worker that uses it, and returns their directory.
func buildPrograms(t *testing.T) (dir string) {
	dir = t.TempDir()
	for _, args := range [][]string{
		{"make", "-s", "-C", "../../..", "libdlm", "LIBDLM=" + dir},
		{"cc", "-Wall", "-Wextra", "-Werror", "-pthread", "-I../../../fs/libdlm", "-o", filepath.Join(dir, "count"),
			"testdata/count.c", "-L" + dir, "-Wl,-rpath," + dir, "-ldlm"},
	} {
		if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("cannot build the C worker: %v: %v\n%s", args, err, out)
		}
	}
	return dir
}

// startRound creates the files of all workloads and starts their workers.
func startRound(t *testing.T, c *harness.Cluster, kind faultKind) *round {
	r := &round{t: t, cluster: c, kind: kind, programs: buildPrograms(t), lossHost: -1}
	r.journals = r.makeJournals()
	t.Cleanup(r.checkNoStateDiffered)

	script := "set -e; umask 0; cd $M"
	for _, w := range works {
		script += fmt.Sprintf("; mkdir %s; touch %[1]s/%s", w.name, countFile)
	}
	script += fmt.Sprintf("; mkdir keys/%s; : <keys/%[1]s@nl,ephemeral=keys", keysDir)
	script += "; setfattr -n user.lockfs.fence -v kill fenced"
	c.Hosts[0].MustRunScript(t, script+"; mkdir {,persistent-}slots/pool; setfattr -n user.lockfs.slots -v 2 *slots/pool; touch ready")
	for _, d := range c.Hosts {
		d.MustRunScript(t, "until test -e $M/ready -a -e $P/ready; do sleep 0.01; done")
	}

	for i := range works {
		for _, place := range workerPlaces {
			w := &worker{workerPlace: place, work: &works[i]}
			r.start(w)
			r.workers = append(r.workers, w)
		}
	}
	return r
}

// checkNoStateDiffered fails the test if the hosts' comparison of their states has raised an alarm.
func (r *round) checkNoStateDiffered() {
	for i, d := range r.cluster.Hosts {
		if strings.Contains(d.Log(), "the state of this host differs") {
			r.t.Errorf("host %s has reported that its state differs from another host's", harness.HostName(i))
		}
	}
}

// start starts the process of a worker.
func (r *round) start(w *worker) {
	d := r.cluster.Hosts[w.host]
	lockDir, posixDir := filepath.Join(d.LockMount, w.work.name), filepath.Join(d.PosixMount, w.work.name)
	if w.work.program == "" {
		w.Process = clientproc.Start(r.t, "work", w.work.name, lockDir, posixDir, strconv.Itoa(w.uid),
			harness.HostName(w.host), filepath.Join(r.journals, w.work.name))
		return
	}
	cmd := exec.Command(filepath.Join(r.programs, w.work.program), w.work.name)
	cmd.Env = []string{"LOCKFS_MOUNT=" + filepath.Dir(lockDir)}
	w.Process = clientproc.StartCommand(r.t, cmd)
}

// expectLoss records that a host is about to lose its locks, so that its workers are allowed to
// fail until the next call to awaitProgress returns.
func (r *round) expectLoss(host int) { r.lossHost = host }

// checkWorkers restarts any workers that exited because their host lost its locks, after restarting
// that host's daemon if necessary. It reports whether it restarted a worker. If a worker has exited
// for any other reason, the test fails.
func (r *round) checkWorkers() (restarted bool) {
	r.t.Helper()
	if r.lossHost >= 0 && !r.cluster.Hosts[r.lossHost].IsRunning() {
		for _, w := range r.workers {
			if w.host == r.lossHost && w.work.name != outageWork {
				// Wait for the worker to exit. While it has files open on the dead mount, the new
				// daemon has to wait for the old session to expire.
				w.Wait()
			}
		}
		r.cluster.Hosts[r.lossHost].Start()
	}

	for _, w := range r.workers {
		if !w.hasEnded() {
			continue
		}
		if reason := w.LastLine(); w.host != r.lossHost || strings.Contains(reason, wrongPrefix) {
			d := r.cluster.Hosts[w.host]
			r.t.Fatalf("%v has ended after %d reloads: %s\nthe daemon's %s:\n%s", w, r.reloads, reason, d.DescribeProcess(), lastLines(d.Log()))
		}
		lines := w.Lines()
		w.formerLines = append(w.formerLines, lines[:max(len(lines)-1, 0)]...)
		r.start(w)
		r.restarts++
		restarted = true
	}
	return restarted
}

// awaitProgress waits until every worker has run one more full iteration of its workload. If a
// worker fails in the meantime, the wait starts over.
func (r *round) awaitProgress() {
	r.t.Helper()
	var before []int
	nextListing := time.Now().Add(listingInterval)
	harness.WaitUntil(r.t, limit, "each worker makes progress", func() (state string, ok bool) {
		if r.checkWorkers() || before == nil {
			before = before[:0]
			for _, w := range r.workers {
				before = append(before, w.LineCount())
			}
		}
		for i, w := range r.workers {
			if w.LineCount() < before[i]+2 || !r.isSuccess(w.LastLine()) {
				state += fmt.Sprintf("%v, as user %d, has printed %d of 2 lines\n", w, w.uid, w.LineCount()-before[i])
			}
		}
		if state != "" && time.Now().After(nextListing) {
			r.t.Logf("still waiting:\n%s%s", state, r.listLocks())
			nextListing = time.Now().Add(listingInterval)
		}
		return state, state == ""
	})
	r.lossHost = -1
}

// listingInterval gives two listings before a wait fails. They tell a worker that starves while
// locks change hands from a lock that is stuck. The slot workloads starve first: once a call on the
// mount takes about a second, each slot's provisional TTL expires before they can confirm it.
const listingInterval = limit * 2 / 5

// listLocks returns the holders and waiters, as a host that has kept its session sees them.
func (r *round) listLocks() string {
	host := (r.lossHost + 1) % len(r.cluster.Hosts)
	return r.cluster.Hosts[host].MustRunScript(r.t, "timeout 10 $BIN ls $M 2>&1 || true")
}

// isSuccess reports whether a worker's output line indicates a successful step.
func (r *round) isSuccess(line string) bool {
	return line == doneLine || strings.HasPrefix(line, storedPrefix)
}

// finish stops the workers, checks their results, and checks that they left no locks or keys
// behind.
func (r *round) finish() {
	for _, w := range r.workers {
		w.Stop()
	}
	lines := map[*work][]string{}
	for _, w := range r.workers {
		lines[w.work] = slices.Concat(lines[w.work], w.formerLines, w.MustEnd("stopped"))
	}

	r.checkJournals()
	var steps []string
	for i := range works {
		w := &works[i]
		r.checkCounts(w, lines[w])
		steps = append(steps, fmt.Sprintf("%s %d", w.name, len(lines[w])))
	}

	for _, d := range r.cluster.Hosts {
		harness.WaitUntil(r.t, limit, "no lock is held and no request waits", func() (string, bool) {
			left := d.MustRunScript(r.t, "$BIN ls $M")
			return left, strings.Count(left, "\n") <= 1 // only the header line
		})
	}
	harness.WaitUntil(r.t, limit, "no key is left", func() (string, bool) {
		left := r.cluster.Hosts[0].MustRunScript(r.t, "ls $M/keys/"+keysDir)
		return left, left == ""
	})
	r.t.Logf("steps: %s; %d workers were started again", strings.Join(steps, ", "), r.restarts)
}

// checkCounts checks that the workers reported each counter value exactly once.
//
// If the round causes locks to be lost, values may be missing, but must still not repeat. A value
// is missing if its commit took effect but returned an error to the worker.
func (r *round) checkCounts(w *work, lines []string) {
	counts := map[string][]int{}
	for _, line := range lines {
		if line == adoptedLine && r.kind != losesLocks {
			r.t.Errorf("%s: a lock became an orphan lock", w.name)
		}
		if rest, ok := strings.CutPrefix(line, storedPrefix); ok {
			file, count, _ := strings.Cut(rest, " ")
			n, _ := strconv.Atoi(count) // 0 is reported below
			counts[file] = append(counts[file], n)
		}
	}

	for file, list := range counts {
		slices.Sort(list)
		last := 0
		for _, n := range list {
			if n == last || (n != last+1 && r.kind != losesLocks) {
				r.t.Errorf("%s: the file %s got the count %d after %d", w.name, file, n, last)
				break
			}
			last = n
		}
	}
}

// lastLines returns the last 30 lines of a log.
func lastLines(log string) string {
	lines := strings.SplitAfter(log, "\n")
	return strings.Join(lines[max(len(lines)-30, 0):], "")
}
