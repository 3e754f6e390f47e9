package recipes

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// An outage is a failure of one host, which outlasts its session.
type outage string

const (
	partition outage = "partition"
	crash     outage = "crash"   // the daemon is killed
	restart   outage = "restart" // the daemon is stopped
)

// A scene is the part of a shared cluster that one recipe uses.
type scene struct {
	t               *testing.T
	outage          outage
	faulty, healthy *terminal
	faultyDaemon    *harness.Daemon
}

// A promise starts a recipe, and returns the checks for what its page says about an outage.
type promise func(s scene) checks

// checks has what a promise checks at each stage. A field may be nil.
type checks struct {
	during func() // the faulty host's session has ended
	after  func() // it has a new one
}

var promises = map[string]promise{
	"safe script":        safeScriptIsTerminated,
	"descriptors":        shellOutlivesItsLocks,
	"cron line":          interruptedJobIsNotRetried,
	"retry":              interruptedJobIsRetried,
	"max-outage":         survivingJobStaysRunning,
	"catch-up":           missedJobCatchesUp,
	"server wrapper":     serverStopsItsOwnWorkers,
	"watch":              fileWatchReportsTheOutage,
	"register":           memberRegistersAgain,
	"inotifywait":        inotifywaitIsSilent,
	"await_notice":       noticeScriptsAfterALoss,
	"failed commit":      commandsReportTheOutage,
	"history":            historyOutlivesTheDaemon,
	"symbolic link":      linkOutlivesItsHost,
	"bind mount":         bindMountStaysDisconnected,
	"fence":              fenceKillsFlock,
	"fenced service":     fenceKillsAServiceWhoseRunHangs,
	"reboot":             rebootsStayPaused,
	"blocking-ast.sh":    batchJobIsTerminated,
	"cache.sh":           cacheDropsItsCopy,
	"config-watch.sh":    configWatcherMissesChanges,
	"health-check.sh":    standbyReplacesTheService,
	"leader-election.sh": candidateReplacesTheLeader,
	"persistent-lock.sh": migrationKeepsOthersOut,
	"rolling-restart.sh": slotsAreFreed,
}

// startHosts starts two hosts. Only the healthy one votes, so that it needs no election after the
// other has failed.
func startHosts(t *testing.T, faultyTTL time.Duration) (c *harness.Cluster, faulty, healthy *harness.Daemon) {
	fixture.NeedPrograms(t, "getfattr", "setfattr", "inotifywait", "python3")
	ttls := []time.Duration{harness.LongTTL, faultyTTL}
	c = harness.PrepareCluster(t, harness.ClusterOptions{
		Hosts: 2, Voters: 1, Network: true, Views: []string{"lock", "posix"},
		Args: func(host int, _ string) []string {
			return []string{"--drain", "1s", "--session-ttl", ttls[host].String()}
		},
	})
	for _, d := range c.Hosts {
		d.ExpectFenceGuard()
		d.Start()
	}
	return c, c.Hosts[faultyHost], c.Hosts[0]
}

const faultyHost = 1

// TestRecipesThroughAnOutage starts all recipes on one host, and makes that host fail.
func TestRecipesThroughAnOutage(t *testing.T) {
	t.Parallel()
	for _, o := range []outage{partition, crash, restart} {
		t.Run(string(o), func(t *testing.T) {
			t.Parallel()
			playOutage(t, o)
		})
	}
}

func playOutage(t *testing.T, o outage) {
	c, faulty, healthy := startHosts(t, 10*time.Second)
	newScene := func(t *testing.T) scene {
		work := newWorkDirectory(t)
		return scene{t: t, outage: o, faulty: openTerminal(t, faulty, work), healthy: openTerminal(t, healthy, work), faultyDaemon: faulty}
	}
	var all []*player
	for name, start := range promises {
		all = append(all, startPlayer(t, name, func(t *testing.T) checks { return start(newScene(t)) }))
	}

	canary := newScene(t)
	canary.faulty.run("exec 9<>/locks/canary")
	switch o {
	case partition:
		c.Network.CutLink(faultyHost)
	case crash:
		faulty.Kill()
	case restart:
		faulty.Terminate()
		faulty.WaitExit(time.Minute)
	}
	canary.healthy.run("flock /locks/canary true")
	playNextStage(all)

	if o == partition {
		mustContain(t, faulty.Log(), inlineCode(t, troubleshootingPage, "lease in"), inlineCode(t, troubleshootingPage, "session lost"))
		c.Network.RestoreLink(faultyHost)
	} else {
		faulty.Start()
	}
	openTerminal(t, faulty, canary.faulty.work).await("flock -n /locks/canary true") // the fence has terminated the first
	playNextStage(all)
}

// A player runs one promise as a subtest, which pauses between its stages.
type player struct {
	resume chan struct{} // has room for both stages, in case the subtest has ended
	paused chan struct{} // closed when the subtest has ended
}

// startPlayer returns once the promise has started its recipe, or has failed.
func startPlayer(t *testing.T, name string, start func(*testing.T) checks) *player {
	p := &player{resume: make(chan struct{}, 2), paused: make(chan struct{})}
	go func() {
		defer close(p.paused)
		t.Run(name, func(t *testing.T) {
			c := start(t)
			for _, check := range []func(){c.during, c.after} {
				p.paused <- struct{}{}
				if _, ok := <-p.resume; !ok {
					return
				}
				if check != nil {
					check()
				}
			}
		})
	}()
	t.Cleanup(func() { // ends the subtest if its parent has failed
		close(p.resume)
		<-p.paused
	})
	<-p.paused
	return p
}

// playNextStage lets all players run their next checks, and waits for them.
func playNextStage(all []*player) {
	for _, p := range all {
		p.resume <- struct{}{}
	}
	for _, p := range all {
		<-p.paused
	}
}
