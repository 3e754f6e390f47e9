package apps

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/jvm"
)

// An entryPoint is one way to take a lock. Each language has a program that runs all of its own:
//
//	PROGRAM DIR LOGS BEHAVIOR NAME…
//
// An entry point locks the key NAME, and works until the file LOGS/finish exists. It appends these
// events to LOGS/NAME:
//
//	held          the work has begun
//	told          the package has reported a loss
//	stopped       the work has ended, half a second after that
//	ended:CLASS   the call has returned, with "ok" or an error
//
// BEHAVIOR is "plain", "impatient" (give up after 5 s), "forking" (start a child under the lock), or
// "busy" (keep the GIL or the event loop for longer than guaranteeTTL; Go and Java have neither).
// With "renewing", the lock has a TTL of renewedTTL, which the work keeps renewing. Such work takes
// 1.5 s to stop, which is more than the notice of an ordinary lock.
type entryPoint struct {
	language, name string
	isLeader       bool
	isByPath       bool   // such a call takes no TTL
	file           string // if not empty, NAME is a directory, and this is the locked file in it
}

var entryPoints = []entryPoint{
	{language: "python", name: "python-key"},
	{language: "python", name: "python-acquire"},
	{language: "python", name: "python-keys"},
	{language: "python", name: "python-leader", isLeader: true},
	{language: "python", name: "asyncio-key"},
	{language: "python", name: "asyncio-keys"},
	{language: "python", name: "asyncio-leader", isLeader: true},
	{language: "node", name: "node-key"},
	{language: "node", name: "node-keys"},
	{language: "node", name: "node-leader", isLeader: true},
	{language: "go", name: "go-key"},
	{language: "go", name: "go-keys"},
	{language: "go", name: "go-leader", isLeader: true},
	{language: "go", name: "go-campaign", isLeader: true, isByPath: true},
	{language: "go", name: "go-path", isByPath: true},
	{language: "go", name: "go-reentrant", isByPath: true},
	{language: "go", name: "go-slot", file: "1", isByPath: true},

	{language: "python", name: "python-directory", file: ".lock"},
	{language: "python", name: "python-slots", file: "1"},
	{language: "python", name: "python-converted"},
	{language: "python", name: "asyncio-directory", file: ".lock"},
	{language: "python", name: "asyncio-slots", file: "1"},
	{language: "python", name: "asyncio-converted"},
	{language: "node", name: "node-directory", file: ".lock"},
	{language: "node", name: "node-slots", file: "1"},
	{language: "node", name: "node-converted"},
	{language: "go", name: "go-directory", file: ".lock"},
	{language: "go", name: "go-slots", file: "1"},
	{language: "go", name: "go-converted"},

	{language: "java", name: "java-key"},
	{language: "java", name: "java-async"},
	{language: "java", name: "java-leader", isLeader: true},
}

const (
	guaranteeTTL = 10 * time.Second // of a session
	renewedTTL   = 10 * time.Second // of a lock
)

// A situation is something that happens to all entry points at once.
type situation struct {
	cluster harness.ClusterOptions
	play    func(*stage)

	// Each log must have these events in this order. The next holder writes "next". A comma
	// separates sequences that can overlap.
	holder, leader string
}

var situations = map[string]situation{
	"frozen daemon": {
		cluster: harness.ClusterOptions{Hosts: 2, Voters: 1, TTL: guaranteeTTL},
		play: func(s *stage) {
			s.hold("plain")
			s.daemon.Pause(s.t)
			s.await("ended")
		},
		holder: "told next", leader: "told stopped next",
	},
	"partition": {
		cluster: harness.ClusterOptions{Hosts: 2, Voters: 1, TTL: guaranteeTTL, Network: true},
		play: func(s *stage) {
			s.hold("plain")
			s.cluster.Network.CutLink(1)
			s.await("ended")
		},
		holder: "told next", leader: "told stopped next",
	},
	"frozen daemon during the wait": {
		play: func(s *stage) {
			s.wait("impatient")
			s.daemon.Pause(s.t)
		},
		holder: "ended:LockTimeoutError", leader: "ended",
	},
	"clean stop": {
		cluster: harness.ClusterOptions{Hosts: 2, Voters: 1, Args: func(int, string) []string { return []string{"--drain", "2s"} }},
		play: func(s *stage) {
			s.hold("plain")
			s.daemon.Terminate()
		},
		holder: "told next, told ended:LostError", leader: "told stopped next",
	},
	"revocation": {
		play: func(s *stage) {
			s.hold("plain")
			s.forEach("$BIN revoke $file")
		},
		holder: "told next, told ended:LostError", leader: "told stopped next",
	},
	"reload": {
		play: func(s *stage) {
			s.hold("plain")
			s.daemon.TakeOver()
			s.finishAfter(2 * time.Second)
		},
		holder: "ended:ok", leader: "ended:ok",
	},
	"revocation after waiting through a reload": {
		play: func(s *stage) {
			blocker := s.wait("plain")
			s.daemon.TakeOver()
			blocker.Kill()
			s.queueNextHolders()
			s.forEach("$BIN revoke $file")
		},
		holder: "told next, told ended:LostError", leader: "told stopped next",
	},
	"death after a fork": {
		play: func(s *stage) {
			s.hold("forking")
			s.shell.MustRun("kill -KILL " + s.pids)
		},
		holder: "held next", leader: "held next",
	},
	"busy process": {
		cluster: harness.ClusterOptions{TTL: guaranteeTTL},
		play: func(s *stage) {
			s.hold("busy")
			s.finishAfter(guaranteeTTL * 3 / 2)
		},
		holder: "ended:ok", leader: "ended:ok",
	},
	"renewed TTL": {
		play: func(s *stage) {
			s.holdAndRenew()
			s.finishAfter(renewedTTL)
		},
		holder: "ended:ok", leader: "ended:ok",
	},
	"revocation with a TTL": {
		play: func(s *stage) {
			s.leadAndRenew()
			s.forEach("$BIN revoke $file")
		},
		leader: "told stopped next",
	},
	"revocation with a TTL after a reload": {
		play: func(s *stage) {
			s.leadAndRenew()
			s.daemon.TakeOver()
			s.forEach("$BIN revoke $file")
		},
		leader: "told stopped next",
	},
	"clean stop with a TTL": {
		cluster: harness.ClusterOptions{Hosts: 2, Voters: 1, Args: func(int, string) []string { return []string{"--drain", "0"} }},
		play: func(s *stage) {
			s.leadAndRenew()
			s.daemon.Terminate()
		},
		leader: "told stopped next",
	},
	"expired TTL": {
		cluster: harness.ClusterOptions{TTL: time.Hour}, // a successor that waited would never start
		play: func(s *stage) {
			s.holdAndRenew()
			s.shell.MustRun("kill -STOP " + s.pids)
			s.await("next")
			s.shell.MustRun("kill -CONT " + s.pids)
		},
		holder: "next told ended:LostError", leader: "next told stopped",
	},
	"paused process": {
		cluster: harness.ClusterOptions{TTL: guaranteeTTL},
		play: func(s *stage) {
			s.hold("plain")
			s.shell.MustRun("kill -STOP " + s.pids)
			time.Sleep(guaranteeTTL)
			s.shell.MustRun("kill -CONT " + s.pids)
			s.finishAfter(2 * time.Second)
		},
		holder: "ended:ok", leader: "ended:ok",
	},
}

// TestGuarantees checks the packages' rows of "Who waits after a loss" in guarantees.md.
func TestGuarantees(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3", "node")
	jvm.Need(t)
	for name, situation := range situations {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newStage(t, situation)
			defer s.daemon.Continue()
			situation.play(s)
			for _, e := range s.entryPoints {
				want := situation.holder
				if e.isLeader {
					want = situation.leader
				}
				for sequence := range strings.SplitSeq(want, ",") {
					s.checkEvents(e, strings.Fields(sequence))
				}
			}
		})
	}
}

// Each language runs alone, because one holder that keeps the dead mount in use protects all of them.
func TestRestartAfterACrashWaitsForHolders(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3", "node")
	jvm.Need(t)
	for _, language := range []string{"python", "node", "go", "java"} {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			s := newStage(t, situation{cluster: harness.ClusterOptions{Hosts: 2, Voters: 1, TTL: time.Hour}})
			e := entryPoint{language: language, name: language + "-key"}
			s.entryPoints = []entryPoint{e}
			s.holdAndRenew()
			s.daemon.Kill()
			s.daemon.Start()
			s.checkEvents(e, []string{"told", "stopped", "next"})
		})
	}
}

func TestTryLocksGiveUpOnAFrozenDaemon(t *testing.T) {
	t.Parallel()
	d, dir := harness.Start(t, "lock"), t.TempDir()
	byKey := startClients(t, d, "lock $M/orders $L 0 "+dir+"/frozen /")
	inGo := clients{t: t, logs: map[string]string{"go": dir + "/log"}}
	writeFile(t, dir+"/log", "")
	d.Shell(t).MustRun(fmt.Sprintf("$C try-locks $M/kept %s/frozen >>%[1]s/log 2>&1 &", dir))
	byKey.expect("ready")
	inGo.expect("ready")

	d.Pause(t)
	defer d.Continue()
	writeFile(t, dir+"/frozen", "")
	byKey.expect("ready", "DisconnectedError")
	inGo.expect("ready", "done")
}

// A stage is the cluster and the programs of one situation.
type stage struct {
	t       *testing.T
	cluster *harness.Cluster
	daemon  *harness.Daemon // the last host, on which the entry points run
	shell   *harness.Shell  // on the first host
	logs    string
	pids    string // separated by spaces

	entryPoints []entryPoint // those that take part
}

func newStage(t *testing.T, situation situation) *stage {
	t.Helper()
	harness.NeedMounts(t)
	s := &stage{t: t, logs: t.TempDir(), entryPoints: slices.Clone(entryPoints)}
	options := situation.cluster
	options.Hosts = max(options.Hosts, 1)
	s.cluster = harness.StartCluster(t, options)
	s.daemon = s.cluster.Hosts[options.Hosts-1]
	s.shell = s.cluster.Hosts[0].Shell(t)
	s.forEach("mkdir -p ${file%/*} && : >$log")
	return s
}

// variables returns a script that sets $file to an entry point's lock file, and $log to its log.
func (s *stage) variables(e entryPoint) string {
	file := path.Join("$M/kept", e.name, e.file)
	return fmt.Sprintf("file=%s; log=%s/%s; ", file, s.logs, e.name)
}

func (s *stage) forEach(command string) {
	s.t.Helper()
	for _, e := range s.entryPoints {
		s.shell.MustRun(s.variables(e) + command)
	}
}

func (s *stage) start(behavior string) {
	shell := s.daemon.Shell(s.t)
	for language, command := range map[string]string{
		"python": python() + " -W ignore " + top + "/tests/e2e/apps/python/entry_points.py",
		"node":   "node " + top + "/tests/e2e/apps/node/entry-points.mjs",
		"go":     "$C entry-points",
		"java":   java(s.t, "EntryPoints"),
	} {
		var names string
		for _, e := range s.entryPoints {
			if e.language == language {
				names += " " + e.name
			}
		}
		if names == "" {
			continue
		}
		command += fmt.Sprintf(" $M/kept %s %s%s", s.logs, behavior, names)
		s.pids += shell.MustRun(fmt.Sprintf("%s >>%s/output 2>&1 & printf '%%s ' $!", command, s.logs))
	}
	s.t.Cleanup(func() {
		if output := readFile(s.t, s.logs+"/output"); output != "" {
			s.t.Errorf("the programs printed:\n%s", output)
		}
	})
}

// hold makes each entry point a holder, with another process waiting behind it.
func (s *stage) hold(behavior string) {
	s.start(behavior)
	s.queueNextHolders()
}

// holdAndRenew is like hold, for the entry points that can have a TTL.
func (s *stage) holdAndRenew() {
	s.entryPoints = slices.DeleteFunc(s.entryPoints, func(e entryPoint) bool { return e.isByPath })
	s.hold("renewing")
}

// leadAndRenew is like holdAndRenew, for the leaders alone.
func (s *stage) leadAndRenew() {
	s.entryPoints = slices.DeleteFunc(s.entryPoints, func(e entryPoint) bool { return !e.isLeader })
	s.holdAndRenew()
}

// wait makes each entry point wait for a lock that the returned shell holds.
func (s *stage) wait(behavior string) *harness.Shell {
	blocker := s.daemon.Shell(s.t)
	for _, e := range s.entryPoints {
		blocker.MustRun(s.variables(e) + "exec {fd}<$file@ex,create")
	}
	s.start(behavior)
	s.awaitWaiters()
	return blocker
}

func (s *stage) queueNextHolders() {
	s.await("held")
	s.shell.MustRun("sync $M")
	s.forEach("flock $file sh -c 'echo next >>$0' $log >/dev/null 2>&1 &")
	s.awaitWaiters()
}

func (s *stage) awaitWaiters() {
	for _, e := range s.entryPoints {
		s.shell.WaitUntil(s.variables(e) + `[ "$(getfattr --only-values -n user.lockfs.waiters $file 2>/dev/null)" = 1 ] || grep -q ended $log`)
	}
}

// finishAfter gives the packages some time to report a false loss, and then ends the work.
func (s *stage) finishAfter(d time.Duration) {
	time.Sleep(d)
	writeFile(s.t, s.logs+"/finish", "")
}

func (s *stage) await(event string) {
	for _, e := range s.entryPoints {
		s.awaitEvent(e, event)
	}
}

// awaitEvent returns an entry point's log as soon as it has the event, with whatever class.
func (s *stage) awaitEvent(e entryPoint, event string) (log string) {
	s.t.Helper()
	kind, _, _ := strings.Cut(event, ":")
	harness.WaitUntil(s.t, 2*time.Minute, e.name+" logs "+kind, func() (string, bool) {
		log = readFile(s.t, s.logs+"/"+e.name)
		return log, strings.Contains(log, kind)
	})
	return log
}

func (s *stage) checkEvents(e entryPoint, want []string) {
	s.t.Helper()
	var log string
	var positions []int
	for _, event := range want {
		log = s.awaitEvent(e, event)
		positions = append(positions, strings.Index(log, event))
	}
	hasFalseLoss := strings.Contains(log, "told") && !slices.Contains(want, "told")
	if hasFalseLoss || slices.Contains(positions, -1) || !slices.IsSorted(positions) {
		s.t.Errorf("%s logged %q, want %q in that order, and no other loss", e.name, strings.Fields(log), want)
	}
}
