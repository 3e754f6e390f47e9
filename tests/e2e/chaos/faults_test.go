package chaos

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/clientproc"
	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// fault is a failure or disruption that is injected while the workloads run.
type fault struct {
	name string
	// cause injects the fault once, normally on the given host. It must call round.expectLoss
	// before it makes a host lose its locks.
	cause func(r *round, host int)

	kind     faultKind
	short    int  // repetitions in make test
	whole    int  // repetitions with LOCKFS_CHAOS=10, as in make chaos
	isInARow bool // repeat back to back, without waiting for the workers' progress
}

// faultKind groups faults by their effect. Each kind runs in its own round, on a new cluster.
type faultKind int

const (
	keepsLocks faultKind = iota
	losesLocks
)

var kindNames = [...]string{keepsLocks: "no loss", losesLocks: "loss"}

var faults = []fault{
	{name: "reload", cause: reload, short: 6, whole: 1000, isInARow: true},
	{name: "reload that fails", cause: failReload, short: 3, whole: 30, isInARow: true},
	{name: "reload with a full /dev/shm", cause: reloadWithoutSharedMemory, short: 1, whole: 6},
	{name: "short pause", cause: pauseBriefly, short: 1, whole: 6},
	{name: "short cut", cause: cutBriefly, short: 1, whole: 6},
	{name: "stuck log", cause: stallLogs, short: 1, whole: 6},
	{name: "guard stopped", cause: stopGuard, short: 1, whole: 6},
	{name: "clone booted during a cut", cause: bootClone, whole: 3},
	{name: "disk rolled back", cause: rollBackDisk, kind: losesLocks, whole: 3},
	{name: "next daemon killed", cause: killNext, kind: losesLocks, short: 1, whole: 12},
	{name: "daemon before killed", cause: killBefore, kind: losesLocks, short: 1, whole: 12},
	{name: "killed after a full /dev/shm", cause: killWithoutSharedMemory, kind: losesLocks, short: 1, whole: 6},
	{name: "leader killed", cause: killLeader, kind: losesLocks, short: 1, whole: 6},
	{name: "long pause", cause: pauseForLong, kind: losesLocks, whole: 3},
	{name: "long cut", cause: cutForLong, kind: losesLocks, whole: 3},
	{name: "long cut with a stopped guard", cause: cutWithStoppedGuard, kind: losesLocks, whole: 3},
	{name: "killed under a long command", cause: killUnderWriter, kind: losesLocks, whole: 6},
	{name: "cut just shorter than --max-outage", cause: cutJustShorter, kind: losesLocks, whole: 3},
	{name: "cut just longer than --max-outage", cause: cutJustLonger, kind: losesLocks, whole: 3},
}

// count returns how many times to inject the fault, based on LOCKFS_CHAOS.
func (f fault) count() int {
	factor, _ := strconv.Atoi(os.Getenv("LOCKFS_CHAOS")) // 0 if it is not set
	return max(f.short, (f.whole*factor+9)/10)
}

// reload reloads a host's daemon. On a busy machine a reload may time out and leave the old daemon
// running. Such a reload is retried, but the test fails if too many of them time out.
func reload(r *round, host int) {
	d := r.cluster.Hosts[host]
	began := time.Now()
	for !d.TryTakeOver() {
		r.t.Logf("a reload gave up: %s", clientproc.LastLine(strings.Split(strings.TrimSpace(d.Log()), "\n")))
		if r.givenUp++; r.givenUp > 2+r.reloads/50 {
			r.t.Fatalf("%d reloads gave up and %d did not:\n%s", r.givenUp, r.reloads, lastLines(d.Log()))
		}
	}
	r.longestReload = max(r.longestReload, time.Since(began))
	if r.reloads++; r.reloads%100 == 0 {
		r.t.Logf("%d reloads, the longest in %v", r.reloads, r.longestReload.Round(time.Millisecond))
		r.awaitProgress() // detect a hung worker early
	}
}

// failReload starts a reload that must fail late: the new daemon receives the mounts, and only then
// finds that its options do not match them.
func failReload(r *round, host int) {
	if r.cluster.Hosts[host].TryTakeOver("--squash-all") {
		r.t.Fatal("a daemon with other restrictions has taken over")
	}
}

// reloadWithoutSharedMemory reloads a daemon while /dev/shm is full.
func reloadWithoutSharedMemory(r *round, host int) {
	harness.FillSharedMemory(r.t, func() { reload(r, host) })
}

func killWithoutSharedMemory(r *round, host int) {
	reloadWithoutSharedMemory(r, host)
	r.awaitProgress()
	r.expectLoss(host)
	r.cluster.Hosts[host].Kill()
}

// briefTime is the length of a brief pause or partition. It is long enough to trigger an election,
// but too short for a host to lose its locks.
const briefTime = time.Second

func pauseBriefly(r *round, host int) {
	d := r.cluster.Hosts[host]
	d.Pause(r.t)
	time.Sleep(briefTime)
	d.Continue()
}

func cutBriefly(r *round, host int) {
	r.cluster.Network.CutLink(host)
	time.Sleep(briefTime)
	r.cluster.Network.RestoreLink(host)
}

// stallLogs stops the readers of all logs. It then reloads the leader, so that every host has
// something to log.
func stallLogs(r *round, _ int) {
	leader := r.cluster.Leader()
	for _, d := range r.cluster.Hosts {
		resume := d.StallLog(r.t)
		defer resume()
	}
	reload(r, leader)
	r.awaitProgress()
}

// bootClone starts a clone of a host's machine while that host is partitioned. The clone must
// detect the conflict and exit.
func bootClone(r *round, host int) {
	clone := r.cluster.PrepareClone(host, r.cluster.Hosts[host].SaveDisk())
	r.awaitProgress()
	r.cluster.Network.CutLink(host)
	clone.Launch()
	time.Sleep(3 * briefTime)
	r.cluster.Network.RestoreLink(host)
	if code := clone.WaitExit(limit); code != 65 {
		r.t.Fatalf("the clone exited with code %d, want 65:\n%s", code, lastLines(clone.Log()))
	}
}

// rollBackDisk kills a host and restores its data directory from an older copy. The other two hosts
// still have the full log.
func rollBackDisk(r *round, host int) {
	d := r.cluster.Hosts[host]
	image := d.SaveDisk()
	r.awaitProgress()
	r.expectLoss(host)
	d.Kill()
	r.cluster.Hosts[r.cluster.OtherHosts(host)[0]].MustRunScript(r.t, "touch $M")
	d.RestoreDisk(image)
}

func pauseForLong(r *round, host int) {
	r.expectLoss(host)
	d := r.cluster.Hosts[host]
	r.whileWritersStay(host, func() {
		d.Pause(r.t)
		awaitSessionEnd(r, host)
	})
	d.Continue()
}

func cutForLong(r *round, host int) {
	r.expectLoss(host)
	r.whileWritersStay(host, func() {
		r.cluster.Network.CutLink(host)
		awaitSessionEnd(r, host)
	})
	r.cluster.Network.RestoreLink(host)
}

// stopGuard sends SIGSTOP to a host's fence guard and never resumes it, so the daemon has to
// replace it.
func stopGuard(r *round, host int) {
	pid := 0
	harness.WaitUntil(r.t, limit, "the host has a guard", func() (string, bool) {
		pid, _ = strconv.Atoi(r.cluster.Hosts[host].Status()["guard-pid"])
		return "", pid > 0
	})
	fixture.Must(r.t, unix.Kill(pid, unix.SIGSTOP))
}

func cutWithStoppedGuard(r *round, host int) {
	r.expectLoss(host)
	r.whileWritersStay(host, func() {
		r.cluster.Network.CutLink(host)
		time.Sleep(effort.RandomBelow(sessionTTL * 3 / 4))
		stopGuard(r, host)
		awaitSessionEnd(r, host)
	})
	r.cluster.Network.RestoreLink(host)
}

// awaitSessionEnd waits until another host reports that the given host's session has expired.
func awaitSessionEnd(r *round, host int) {
	other := r.cluster.Hosts[r.cluster.OtherHosts(host)[0]]
	harness.WaitUntil(r.t, limit, "the end of the session", func() (string, bool) {
		facts := other.HostStatus(harness.HostName(host))
		return fmt.Sprint(facts), len(facts) > 0 && (facts["session"] == "" || facts["session"] == "0")
	})
}

// launchAndWait starts a reload, and returns at a random point during or shortly after it.
func launchAndWait(r *round, host int) (before, next harness.Process) {
	r.expectLoss(host)
	before, next = r.cluster.Hosts[host].LaunchTakeOver()
	time.Sleep(effort.RandomBelow(300 * time.Millisecond))
	return before, next
}

func killNext(r *round, host int) {
	before, _ := launchAndWait(r, host)
	d := r.cluster.Hosts[host]
	d.Kill()
	d.SwitchTo(before) // if it already handed over, it exits, and checkWorkers restarts the daemon
}

func killBefore(r *round, host int) {
	before, next := launchAndWait(r, host)
	before.Kill()
	<-before.Exited
	select {
	case <-next.Ready:
	case <-next.Exited:
	case <-time.After(limit):
		r.t.Fatal("the new daemon neither became ready nor exited")
	}
}

func killLeader(r *round, _ int) {
	leader := r.cluster.Leader()
	r.expectLoss(leader)
	r.cluster.Hosts[leader].Kill()
}
