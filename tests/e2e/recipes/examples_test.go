package recipes

import (
	"strings"
	"testing"
)

const (
	rebootPage  = "examples/reboot/README.md"
	servicePage = "examples/single-service/README.md"
	workersPage = "examples/server-with-workers/README.md"
)

// unitCommand returns the command that a systemd unit or drop-in starts, for a service named job.
func unitCommand(t *testing.T, unit string) string {
	command := excerpt(t, unit, `^ExecStart=(.+)$`)
	return strings.NewReplacer("%N", "job", "$$", "$").Replace(command)
}

func fenceKillsAServiceWhoseRunHangs(s scene) checks {
	command := `setpriv --reuid nobody --regid "$(id -gn nobody)" --clear-groups ` + unitCommand(s.t, "examples/single-service/single.conf")
	s.faulty.run(codeBlock(s.t, servicePage, "# on one host, with a fence"))
	// A second service that starts too early fails to get the local lock.
	s.faulty.install("job", "#!/bin/sh\nexec 8>>alone; flock -n 8 || exit; echo $PPID >reaper; echo started; exec sleep 1000")
	s.faulty.start("first", "exec "+command)
	s.faulty.awaitOutput("first", "started")
	s.faulty.run("kill -STOP ${pid[first]} $(cat reaper)")
	s.healthy.start("second", command)
	return checks{during: func() { s.healthy.awaitOutput("second", "started") }}
}

func rebootsStayPaused(s scene) checks {
	tryReboot := unitCommand(s.t, "examples/reboot/reboot-in-turn.service")
	s.healthy.install("systemctl", "#!/bin/sh\ntouch rebooted")
	s.faulty.run(inlineCode(s.t, rebootPage, "mkdir -p /locks/reboot"))
	return checks{during: func() {
		s.healthy.run(tryReboot + "; test ! -e rebooted")
		s.healthy.run(inlineCode(s.t, rebootPage, "lockfs run --adopt"))
		s.healthy.await(tryReboot + "; test -e rebooted") // the failed host has no slot, so it blocks nobody
	}}
}
