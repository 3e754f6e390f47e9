package chaos

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/tests/clientproc"
	"github.com/lockfs/lockfs/tests/fixture"
	"github.com/lockfs/lockfs/tests/harness"
)

// fault is something that happens to a cluster while programs work.
type fault struct {
	name string
	// cause makes it happen once, to the given host unless it chooses another one. It calls
	// round.expectLoss before it takes the locks of a host.
	cause func(r *round, host int)

	kind     faultKind
	short    int  // how often it happens in make test
	whole    int  // how often it happens with LOCKFS_CHAOS=10, as in make chaos
	isInARow bool // it is repeated at once, without a wait for the progress of the workers
}

// faultKind says which round has a fault.
type faultKind int

const (
	keepsLocks faultKind = iota
	losesLocks
	needsOldLevel // the cluster begins with the format level before the newest; no lock is lost
)

var kindNames = [...]string{keepsLocks: "no loss", losesLocks: "loss", needsOldLevel: "older level"}

var faults = []fault{
	{name: "reload", cause: reload, short: 6, whole: 1000, isInARow: true},
	{name: "reload that fails", cause: failReload, short: 3, whole: 30, isInARow: true},
	{name: "reload with a full /dev/shm", cause: reloadWithoutSharedMemory, short: 1, whole: 6},
	{name: "short pause", cause: pauseBriefly, short: 1, whole: 6},
	{name: "short cut", cause: cutBriefly, short: 1, whole: 6},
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
	{name: "level raised", cause: raiseLevel, kind: needsOldLevel, whole: 1},
}

// count returns how often the fault happens.
func (f fault) count() int {
	factor, _ := strconv.Atoi(os.Getenv("LOCKFS_CHAOS")) // 0 if it is not set
	return max(f.short, (f.whole*factor+9)/10)
}

// reload lets another daemon take over. On a busy machine one may give up, and the daemon goes on,
// but that must be the exception.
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
		r.awaitProgress() // a worker that hangs shows soon
	}
}

// failReload starts a daemon that finds that it cannot serve the mounts when it has got them.
func failReload(r *round, host int) {
	if r.cluster.Hosts[host].TryTakeOver("--squash-all") {
		r.t.Fatal("a daemon with other restrictions has taken over")
	}
}

// reloadWithoutSharedMemory reloads a daemon that finds no room in /dev/shm.
func reloadWithoutSharedMemory(r *round, host int) {
	harness.FillSharedMemory(r.t, func() { reload(r, host) })
}

func killWithoutSharedMemory(r *round, host int) {
	reloadWithoutSharedMemory(r, host)
	r.awaitProgress()
	r.expectLoss(host)
	r.cluster.Hosts[host].Kill()
}

// briefTime is the length of a pause or cut that costs no lock. It is enough for an election.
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

// bootClone boots a clone of a host while that host is cut off. The clone must give up.
func bootClone(r *round, host int) {
	clone := r.cluster.PrepareClone(host, r.cluster.Hosts[host].SaveDisk())
	r.awaitProgress()
	r.cluster.Network.CutLink(host)
	clone.Launch()
	time.Sleep(3 * briefTime)
	r.cluster.Network.RestoreLink(host)
	if code := clone.WaitExit(limit); code != 65 {
		r.t.Fatalf("the clone exits with %d:\n%s", code, lastLines(clone.Log()))
	}
}

// rollBackDisk restores a host from an older disk. The other two still have all entries.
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

// stopGuard stops the guard of a host. Nothing continues it: the daemon has to replace it.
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
		time.Sleep(rand.N(sessionTTL * 3 / 4))
		stopGuard(r, host)
		awaitSessionEnd(r, host)
	})
	r.cluster.Network.RestoreLink(host)
}

// awaitSessionEnd waits until the cluster has ended the session of a host.
func awaitSessionEnd(r *round, host int) {
	other := r.cluster.Hosts[r.cluster.OtherHosts(host)[0]]
	harness.WaitUntil(r.t, limit, "the end of the session", func() (string, bool) {
		facts := other.HostStatus(harness.HostName(host))
		return fmt.Sprint(facts), len(facts) > 0 && (facts["session"] == "" || facts["session"] == "0")
	})
}

// launchAndWait starts a take-over, and returns at a random moment of it or soon after it.
func launchAndWait(r *round, host int) (before, next harness.Process) {
	r.expectLoss(host)
	before, next = r.cluster.Hosts[host].LaunchTakeOver()
	time.Sleep(rand.N(300 * time.Millisecond))
	return before, next
}

func killNext(r *round, host int) {
	before, _ := launchAndWait(r, host)
	d := r.cluster.Hosts[host]
	d.Kill()
	d.SwitchTo(before) // if it has handed over it ends, and the round starts the daemon again
}

func killBefore(r *round, host int) {
	before, next := launchAndWait(r, host)
	before.Kill()
	<-before.Exited
	select {
	case <-next.Ready:
	case <-next.Exited:
	case <-time.After(limit):
		r.t.Fatal("the next daemon neither serves nor ends")
	}
}

func killLeader(r *round, _ int) {
	leader := r.cluster.Leader()
	r.expectLoss(leader)
	r.cluster.Hosts[leader].Kill()
}

func raiseLevel(r *round, host int) {
	r.cluster.Hosts[host].MustRunScript(r.t, "$BIN upgrade --now --mount $M")
	for _, d := range r.cluster.Hosts {
		harness.WaitUntil(r.t, limit, "the newest format level", func() (string, bool) {
			level := d.Status()["format-level"]
			return level, level == fmt.Sprint(state.NewestLevel)
		})
	}
	r.isLevelLow = false
}
