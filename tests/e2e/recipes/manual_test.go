package recipes

import (
	"fmt"
	"strings"
)

const (
	cronPage            = "cmd/manual/cron.md"
	discoveryPage       = "cmd/manual/discovery.md"
	fencingPage         = "cmd/manual/fencing.md"
	holdsPage           = "cmd/manual/holds.md"
	notificationsPage   = "cmd/manual/notifications.md"
	recoveryPage        = "cmd/manual/recovery.md"
	runningPage         = "cmd/manual/running.md"
	scriptsPage         = "cmd/manual/scripts.md"
	troubleshootingPage = "cmd/manual/troubleshooting.md"
	valuesPage          = "cmd/manual/values.md"
	viewsPage           = "cmd/manual/views.md"
)

func safeScriptIsTerminated(s scene) checks {
	s.faulty.install("job.sh", codeBlock(s.t, scriptsPage, "#!/bin/sh")+"sleep 1000")
	s.faulty.start("job", "./job.sh")
	s.faulty.awaitOutput("job", "only one host")
	return checks{during: func() { s.faulty.awaitExit("job", exitLost) }}
}

// shellOutlivesItsLocks shows the errors of a shell that the default fence spares. It also covers the
// scripts in examples/scripts that hold their locks through flock(1), and are terminated.
func shellOutlivesItsLocks(s scene) checks {
	s.faulty.start("flock", "flock /locks/counter sh -c 'echo started; exec sleep 1000'")
	s.faulty.awaitOutput("flock", "started")
	s.faulty.run("mkdir /locks/db; exec 7</locks/db@ex 8</locks/report@pr,create")
	s.faulty.run(consoleCommand(s.t, scriptsPage, "exec 9<>"))
	s.faulty.listen("7 8 9")
	s.faulty.run("lockfs token 9 >token; lockfs token 9 --sequencer >sequencer")
	mustBeLost := func() {
		s.faulty.fails(consoleCommand(s.t, scriptsPage, "lockfs value 9"))
		s.faulty.fails("lockfs convert 8 ex")
		s.healthy.exits(1, `lockfs check --mount $M "$(cat sequencer)"`)
		s.healthy.run("for name in counter db report job; do lockfs run -q /locks/$name true; done")
		s.healthy.run(`test "$(lockfs run -q /locks/job printenv LOCKFS_TOKEN)" -gt "$(cat token)"`)
	}
	return checks{
		during: func() {
			mustBeLost()
			s.faulty.awaitExit("flock", exitTerminated)
		},
		after: mustBeLost,
	}
}

func interruptedJobIsNotRetried(s scene) checks {
	line := cronCommand(s.t, "README.md", "/locks/backup")
	s.faulty.install("backup", endlessJob)
	s.faulty.start("job", line)
	s.faulty.awaitOutput("job", "started")
	return checks{during: func() {
		s.faulty.awaitExit("job", exitLost)
		s.healthy.install("backup", "#!/bin/sh\ntouch repeated")
		s.healthy.exits(1, line)
		s.healthy.run("test ! -e repeated")
		s.healthy.await("lockfs jobs /locks | grep -q '/backup  *interrupted '")
		s.healthy.exits(1, "lockfs jobs --check /locks")
		mustContain(s.t, s.healthy.run(cronCommand(s.t, cronPage, "/locks/check")), "/backup", "interrupted")
	}}
}

func interruptedJobIsRetried(s scene) checks {
	line := cronCommand(s.t, cronPage, "--retry-failed")
	s.faulty.install("backup", endlessJob)
	s.faulty.start("first", line)
	s.faulty.awaitOutput("first", "started")
	s.healthy.start("second", line)
	return checks{during: func() {
		s.faulty.awaitExit("first", exitLost)
		s.healthy.awaitOutput("second", "started")
		s.healthy.await("lockfs jobs /locks | grep -q ' interrupted,running '")
	}}
}

func survivingJobStaysRunning(s scene) checks {
	s.faulty.install("backup", "#!/bin/sh\necho started; until [ -e finish ]; do sleep 0.2; done")
	s.faulty.start("job", "lockfs run --once-per 1d --max-outage 10m /locks/backup -- backup")
	s.faulty.awaitOutput("job", "started")
	return checks{
		during: func() { s.healthy.run("lockfs jobs /locks | grep '/backup  *running '") },
		after: func() {
			s.faulty.run("touch finish")
			s.faulty.awaitExit("job", 0)
			s.healthy.await("lockfs jobs /locks | grep -q '/backup  *ok '")
		},
	}
}

// missedJobCatchesUp types the line for @reboot before the host is back, as cron does during a boot.
func missedJobCatchesUp(s scene) checks {
	atBoot, atNight := cronCommand(s.t, cronPage, "22:55 -w"), cronCommand(s.t, cronPage, "22:55 /locks")
	s.faulty.install("close-day", "#!/bin/sh\necho closed >>days")
	s.faulty.run(`echo "started $(date -Iseconds -d '2 days ago 23:00') on b" >/locks/close`)
	return checks{
		during: func() {
			s.faulty.start("boot", strings.Replace(atBoot, "run", "run --verbose", 1))
			s.faulty.awaitOutput("boot", "waiting for")
		},
		after: func() {
			s.faulty.awaitExit("boot", 0)
			s.healthy.run(atBoot)
			s.healthy.run(atNight)
			s.healthy.prints("cat days", "closed\n")
		},
	}
}

func serverStopsItsOwnWorkers(s scene) checks {
	s.faulty.install("my-server", `#!/bin/bash
		trap 'kill -USR1 $!; wait $!; echo "the server has stopped"; exit' TERM
		bash -c 'trap "echo the worker has finished; exit" USR1; echo started; sleep 1000 & wait' &
		wait`)
	s.faulty.start("web", codeBlock(s.t, workersPage, "lockfs run --on-loss URG"))
	s.faulty.awaitOutput("web", "started")
	return checks{during: func() {
		mustContain(s.t, s.faulty.awaitExit("web", exitLost), "the worker has finished\n", "the server has stopped\n")
	}}
}

func startFileWatch(s scene) {
	s.faulty.run("echo db1 >/locks/leader")
	s.faulty.start("watch", "exec "+backgroundCommand(s.t, discoveryPage, "lockfs watch /locks/leader"))
	s.faulty.awaitOutput("watch", "leader db1")
}

func fileWatchReportsTheOutage(s scene) checks {
	startFileWatch(s)
	return checks{
		during: func() {
			s.faulty.awaitOutput("watch", "; waiting")
			s.healthy.run("echo db2 >/locks/leader")
		},
		after: func() {
			s.faulty.awaitOutput("watch", "leader db2")
			s.healthy.run("echo db3 >/locks/leader")
			s.faulty.awaitOutput("watch", "leader db3")
			s.faulty.prints("grep -v ^lockfs: watch.out", "leader db1\nleader db2\nleader db3\n")
			s.faulty.prints("grep -c '; waiting' watch.out", "1\n")
		},
	}
}

// memberRegistersAgain has a member and a follower on each host.
func memberRegistersAgain(s scene) checks {
	const both = "web1 10.0.0.1:80\nweb2 10.0.0.2:80\n"
	s.faulty.start("web1", "exec "+backgroundCommand(s.t, discoveryPage, "lockfs register /locks/web/web1"))
	s.healthy.start("web2", "exec "+backgroundCommand(s.t, discoveryPage, "lockfs register /locks/web/web2"))
	s.faulty.follow("near", "--members /locks/web")
	s.healthy.follow("far", "--members /locks/web")
	s.faulty.awaitState("near", both)
	s.healthy.awaitState("far", both)
	return checks{
		during: func() {
			if s.outage == restart {
				s.healthy.await("grep -q 'name=web1 .* away=1' /locks/web/.lock@nl,values")
			} else {
				s.healthy.awaitState("far", "web2 10.0.0.2:80\n")
			}
			s.faulty.awaitOutput("near", "; waiting")
			calls := s.faulty.run("cat near.calls")
			s.faulty.awaitOutput("web1", "cannot renew: ")
			s.healthy.start("web3", "exec lockfs register /locks/web/web3 10.0.0.3:80")
			s.healthy.await("grep -qx 'web3 10.0.0.3:80' far.state")
			s.faulty.prints("cat near.calls", calls)
		},
		after: func() {
			s.healthy.awaitState("far", both+"web3 10.0.0.3:80\n")
			s.faulty.awaitState("near", both+"web3 10.0.0.3:80\n")
			s.faulty.mustBeRunning("web1")
		},
	}
}

func startInotifywait(s scene, name string) {
	s.faulty.start(name, strings.Replace(inlineCode(s.t, notificationsPage, "inotifywait -m"), "FILE", "/locks/file", 1))
	s.faulty.awaitOutput(name, "Watches established")
}

func inotifywaitIsSilent(s scene) checks {
	s.faulty.run("touch /locks/file")
	startInotifywait(s, "old")
	return checks{
		during: func() {
			s.healthy.run("echo during >/locks/file")
			s.faulty.fails("grep CLOSE_WRITE old.out")
		},
		after: func() {
			if s.outage == partition {
				s.faulty.awaitOutput("old", "CLOSE_WRITE")
				return
			}
			startInotifywait(s, "new")
			s.healthy.run("echo after >/locks/file")
			s.faulty.awaitOutput("new", "CLOSE_WRITE")
			s.faulty.fails("grep CLOSE_WRITE old.out")
		},
	}
}

func noticeScriptsAfterALoss(s scene) checks {
	s.faulty.install("await_notice.py", codeBlock(s.t, notificationsPage, "# await_notice.py"))
	s.faulty.install("await_notice.sh", codeBlock(s.t, notificationsPage, "# await_notice.sh"))
	s.faulty.run("exec 9<>/locks/a")
	s.faulty.listen("9")
	s.faulty.start("inotify", "bash await_notice.sh blocking")
	s.faulty.await(`grep -qs ^inotify $(printf '/proc/%s/fdinfo/* ' $(pgrep -f '^inotifywait .*/locks/a'))`)
	s.faulty.run("exec 9<>/locks/b")
	s.faulty.listen("9") // after await_notice.py has exited, nobody else would
	s.faulty.start("poll", "python3 await_notice.py blocking")
	return checks{
		during: func() {
			if s.outage == crash {
				mustContain(s.t, s.faulty.awaitExit("poll", 1), "Transport endpoint is not connected")
			} else {
				mustContain(s.t, s.faulty.awaitExit("poll", 0), "lost mode=EX")
			}
		},
		after: func() { s.faulty.mustBeRunning("inotify") },
	}
}

// commandsReportTheOutage checks the commands that must fail rather than pretend to have stored or
// read the latest value.
func commandsReportTheOutage(s scene) checks {
	s.faulty.run("mkdir /locks/primary /locks/later; " + consoleCommand(s.t, valuesPage, "lockfs commit /locks/primary"))
	s.faulty.run("echo old >/locks/app.env; exec 9<>/locks/app.env")
	s.faulty.listen("9")
	return checks{
		during: func() {
			s.faulty.fails("echo new | dd conv=fsync status=none >&9")
			s.faulty.fails(inlineCode(s.t, valuesPage, "sync /locks"))
			s.faulty.fails("lockfs commit -w 1 /locks/primary host=db2 port=5432")
			s.faulty.start("commit", "lockfs commit /locks/later host=db2 9<&-")
			if s.outage != partition {
				s.faulty.fails("wait ${pid[commit]}")
			}
			s.healthy.prints("cat /locks/app.env@pr", "old\n")
			s.healthy.prints("getfattr --absolute-names --only-values -n user.lockfs.valid /locks/app.env", "0")
		},
		after: func() {
			mustContain(s.t, s.faulty.run(consoleCommand(s.t, valuesPage, "lockfs run -s /locks/primary")), "db1:5431\n")
			if s.outage == partition {
				s.faulty.awaitExit("commit", 0)
			}
		},
	}
}

func historyOutlivesTheDaemon(s scene) checks {
	s.faulty.run(consoleCommand(s.t, notificationsPage, "flock /locks/nightly"))
	s.faulty.await(fmt.Sprintf("grep -q 'released.*/nightly ' %s/data/history", s.faultyDaemon.Dir))
	return checks{after: func() {
		s.healthy.await(consoleCommand(s.t, notificationsPage, "lockfs events --since") + " | grep -q 'released mode=EX by=b:'")
	}}
}

func linkOutlivesItsHost(s scene) checks {
	recipe := codeBlock(s.t, viewsPage, "ln -s")
	s.faulty.install("work", endlessJob)
	s.faulty.start("work", recipe)
	s.faulty.awaitOutput("work", "started")
	mustBeTaken := func() { mustContain(s.t, s.healthy.exits(1, recipe), "File exists") }
	return checks{during: mustBeTaken, after: mustBeTaken}
}

func bindMountStaysDisconnected(s scene) checks {
	if s.outage == partition {
		return checks{}
	}
	const bind = "mount --bind /locks part"
	s.faulty.run("mkdir part; " + bind + "; flock part/job true")
	return checks{after: func() {
		mustContain(s.t, s.faulty.run("! flock part/job true"), "Transport endpoint is not connected")
		s.faulty.run("umount -l part; " + bind + "; flock part/job true; umount -l part")
	}}
}

func fenceKillsFlock(s scene) checks {
	s.faulty.install("write-to-the-shared-disk", endlessJob)
	s.faulty.install("recipe", "#!/bin/sh -e\n"+codeBlock(s.t, fencingPage, "mkdir /locks/vms"))
	s.faulty.start("writer", "recipe")
	s.faulty.awaitOutput("writer", "started")
	return checks{during: func() { s.faulty.awaitExit("writer", exitKilled) }}
}
