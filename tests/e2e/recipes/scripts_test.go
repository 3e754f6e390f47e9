package recipes

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

// This file checks what the headers of examples/scripts say about outages. A script takes only a
// moment, so each promise runs the script's own functions and keeps them going until the outage.

func TestEveryScriptSaysWhatEndsIt(t *testing.T) {
	scripts, err := filepath.Glob(top + "/examples/scripts/*.sh")
	fixture.Must(t, err)
	if len(scripts) == 0 {
		t.Fatal("there are no scripts")
	}
	for _, script := range scripts {
		header := excerpt(t, strings.TrimPrefix(script, top), `\A((?:#.*\n)+)`)
		if !strings.Contains(header, "\n# What ends it: ") {
			t.Errorf("the header of %s has no paragraph that starts with \"What ends it:\"", script)
		}
	}
}

func batchJobIsTerminated(s scene) checks {
	job := excerpt(s.t, "examples/scripts/blocking-ast.sh", `^(lockfs run --on-blocking (?s:.*?)^') &$`)
	s.faulty.start("batch", "cd /locks && "+job)
	s.faulty.await("test -s /locks/progress")
	return checks{during: func() { s.faulty.awaitExit("batch", exitLost) }}
}

func startCache(s scene) {
	s.faulty.install("cache.sh", scriptFunctions(s.t, "cache.sh", "cache")+"work=.; cache /locks copy")
	s.faulty.run("printf 100 >/locks/prices")
	s.faulty.start("cache", "cache.sh")
	s.faulty.await("test -e copy.true")
}

func cacheDropsItsCopy(s scene) checks {
	startCache(s)
	return checks{
		during: func() {
			s.healthy.run("printf 120 >/locks/prices")
			s.faulty.await("test ! -e copy.true")
			if s.outage != partition {
				s.faulty.fails("wait ${pid[cache]}")
			}
		},
		after: func() {
			if s.outage == partition {
				s.faulty.await("test -e copy.true && grep -x 120 copy")
			}
		},
	}
}

// TestCacheDoesNotNoticeAHungDaemon checks the limitation that the script's header admits.
func TestCacheDoesNotNoticeAHungDaemon(t *testing.T) {
	t.Parallel()
	_, faulty, healthy := startHosts(t, 10*time.Second)
	work := newWorkDirectory(t)
	s := scene{t: t, faulty: openTerminal(t, faulty, work), healthy: openTerminal(t, healthy, work)}
	startCache(s)
	faulty.Pause(t)
	s.healthy.run("printf 120 >/locks/prices; test -e copy.true; grep -x 100 copy")
	faulty.Continue()
	s.healthy.await("grep -x 120 copy")
}

func configWatcherMissesChanges(s scene) checks {
	s.faulty.install("watch.sh", scriptFunctions(s.t, "config-watch.sh", "program", "load")+`work=.; program /locks "$1"`)
	s.faulty.run("echo version=1 >/locks/app.conf")
	s.faulty.start("old", "watch.sh old")
	s.faulty.await("grep -s version=1 old")
	return checks{
		during: func() { s.healthy.run("echo version=2 >/locks/app.conf") },
		after: func() {
			if s.outage == partition {
				s.faulty.await("grep version=2 old")
				return
			}
			s.faulty.start("new", "watch.sh new")
			s.faulty.await("grep -s version=2 new")
			s.healthy.run("echo version=3 >/locks/app.conf")
			s.faulty.await("grep version=3 new")
			s.faulty.prints("cat old", "version=1\n")
		},
	}
}

func standbyReplacesTheService(s scene) checks {
	s.faulty.install("serve.sh", scriptFunctions(s.t, "health-check.sh", "serve")+`export TTL=10m INTERVAL=1; serve "$1" true job`)
	s.faulty.install("job", endlessJob)
	s.faulty.start("primary", "serve.sh /locks/service")
	s.faulty.awaitOutput("primary", "started")
	s.healthy.start("standby", "serve.sh /locks/service")
	return checks{during: func() {
		s.faulty.awaitExit("primary", exitLost)
		s.healthy.awaitOutput("standby", "started")
	}}
}

func candidateReplacesTheLeader(s scene) checks {
	s.faulty.install("election.sh", scriptFunctions(s.t, "leader-election.sh", "candidate", "follower")+`work=.; "$@"`)
	follow := func(term *terminal, name string) {
		term.start(name, "inotifywait -m -e modify /locks/leader 2>&1 | election.sh follower /locks")
	}
	s.faulty.start("first", "election.sh candidate /locks 10.0.0.1:80")
	s.healthy.await("grep -s 10.0.0.1:80 /locks/leader")
	follow(s.faulty, "near")
	follow(s.healthy, "far")
	s.faulty.awaitOutput("near", "10.0.0.1:80")
	s.healthy.awaitOutput("far", "10.0.0.1:80")
	return checks{
		during: func() {
			s.faulty.awaitExit("first", exitLost)
			s.healthy.prints("cat /locks/leader@pr", "10.0.0.1:80")
			s.healthy.start("second", "election.sh candidate /locks 10.0.0.2:80")
			s.healthy.awaitOutput("far", "10.0.0.2:80")
		},
		after: func() {
			if s.outage == partition {
				s.faulty.awaitOutput("near", "10.0.0.2:80")
				return
			}
			follow(s.faulty, "again")
			s.faulty.awaitOutput("again", "10.0.0.2:80")
			s.faulty.fails("grep 10.0.0.2:80 near.out")
		},
	}
}

func migrationKeepsOthersOut(s scene) checks {
	const script = "examples/scripts/persistent-lock.sh"
	migrate := excerpt(s.t, script, `^(migrate=.*)$`) + "; a=/locks b=/locks; "
	s.faulty.install("job", endlessJob)
	s.faulty.start("first", migrate+excerpt(s.t, script, `^(lockfs run --persistent .*) false `)+" job")
	s.faulty.awaitOutput("first", "started")
	return checks{during: func() {
		s.faulty.awaitExit("first", exitLost)
		s.healthy.exits(exitBusy, "lockfs run -n -s /locks/schema true")
		s.healthy.run(migrate + excerpt(s.t, script, `^(lockfs run --adopt .*)$`))
		s.healthy.run("lockfs run -w 60 -s /locks/schema true")
	}}
}

// slotsAreFreed also covers resource-pool.sh, whose hold must stay.
func slotsAreFreed(s scene) checks {
	s.faulty.install("restart.sh", scriptFunctions(s.t, "rolling-restart.sh", "restart")+`work=.; restart "$@"`)
	s.faulty.run("mkdir slow; lockfs run --slots 2 /locks/restart true; lockfs hold /locks/restart/2 --for 2d")
	s.faulty.install("slow/sleep", "#!/bin/sh\necho started; exec tail -f /dev/null") // the server does not come back
	s.faulty.start("restart", "PATH=$PWD/slow:$PATH restart.sh /locks server")
	s.faulty.awaitOutput("restart", "started")
	return checks{during: func() {
		s.faulty.awaitExit("restart", exitLost)
		s.healthy.prints("lockfs run -q --slots 2 /locks/restart printenv LOCKFS_SLOT", "1\n")
		s.healthy.exits(exitBusy, "lockfs run -n /locks/restart/2 true")
		s.healthy.run("test -d down.1") // its server is still down
	}}
}
