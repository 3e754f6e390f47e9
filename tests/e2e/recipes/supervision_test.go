package recipes

import (
	"strings"
	"testing"
)

// This file checks how `lockfs register` and `lockfs watch` look after their commands. Each test
// runs its killer in a PID namespace of its own.

const inNamespace = "unshare -pf --mount-proc --kill-child "

// escapingScript leaves its process group, as timeout(1) does, and ignores SIGTERM.
const escapingScript = `#!/bin/sh
	trap '' TERM
	setsid sleep 7777 &
	touch started; wait`

func TestKilledSupervisorLeavesNothingBehind(t *testing.T) {
	t.Parallel()
	_, term := startOneHost(t)
	term.install("escape", escapingScript)
	term.install("scene", `#!/bin/sh -e
		rm -f started; "$@" &
		until [ -e started ]; do sleep 0.05; done
		kill -9 $!
		while pgrep -x escape || pgrep -fx 'sleep 7777'; do sleep 0.05; done`)
	term.run("echo 1 >/locks/a")
	for _, command := range []string{
		"register /locks/web/a 1 -- escape", "register --check escape --ttl 1h /locks/web/b 1", "watch /locks/a -- escape",
	} {
		term.run("timeout -s KILL 60 " + inNamespace + "scene lockfs " + command)
	}
}

func TestHangingCommandsAreKilledWithTheirDescendants(t *testing.T) {
	t.Parallel()
	_, term := startOneHost(t)
	term.install("hang", "#!/bin/sh\nexec 9>>alive; flock -s 9; setsid sleep 1000 & touch started; wait")
	term.run("echo 1 >/locks/a")

	out := term.exits(124, inNamespace+"sh -c 'lockfs watch --once --timeout 2s /locks/a -- hang; code=$?; flock -w 60 alive true && exit $code'")
	mustContain(t, out, "hang was terminated after the --timeout of 2s")

	term.run("rm -f started")
	term.start("a", "exec "+inNamespace+"lockfs register --check '[ -e started ] || hang' --ttl 4s /locks/web/a 1")
	term.awaitMembers("a=1")
	term.await("flock -n alive true")
}

func TestRepeatedCommandsLeaveNothingBehind(t *testing.T) {
	t.Parallel()
	_, term := startOneHost(t)
	// Each run leaves a helper with a lock, after it has recorded whether the previous one's is gone.
	term.install("leaky", `#!/bin/sh
		exec 9>>alive
		if flock -n 9; then echo gone; else echo alive; fi >>runs
		setsid sleep 1000 >/dev/null 2>&1 &
		exit $1`)
	term.run("echo 1 >/locks/a")
	for _, command := range []string{
		"register --check 'leaky 0' --ttl 4s /locks/web/a 1", "register --check 'leaky 1' /locks/web/a 1", "watch /locks/a -- leaky 1",
	} {
		term.run("rm -f alive; : >runs")
		term.start("repeater", "exec "+inNamespace+"lockfs "+command)
		term.await("test $(wc -l <runs) -ge 2")
		term.prints("head -n 2 runs", "gone\ngone\n")
		term.run("kill $(pgrep -P ${pid[repeater]})")
		term.awaitExit("repeater", 0)
	}
}

func TestFirstProcessOfAContainerReapsOrphans(t *testing.T) {
	t.Parallel()
	_, term := startOneHost(t)
	term.install("daemonize", "#!/bin/sh\n[ -e started ] && exit; touch started\nsh -c 'until [ -e finish ]; do sleep 0.05; done' orphan &")
	term.run("echo 1 >/locks/a")
	for _, command := range []string{"watch /locks/a -- daemonize", "register /locks/web/a 1"} {
		term.run("rm -f started finish")
		term.start("container", "exec "+inNamespace+"lockfs "+command)
		if strings.HasPrefix(command, "register") { // its own commands leave no orphans, but `docker exec` does
			term.await(`first=$(pgrep -P ${pid[container]} -x lockfs)`)
			term.run("nsenter --target $first --pid daemonize >/dev/null 2>&1")
		}
		term.await(`orphan=$(pgrep -P "$(pgrep -P ${pid[container]})" -f ' orphan$')`)
		term.run("touch finish")
		term.await("test ! -e /proc/$orphan")
		term.run("kill $(pgrep -P ${pid[container]})")
		term.awaitExit("container", 0)
	}
}

func TestWatchSurvivesAClosedLog(t *testing.T) {
	t.Parallel()
	_, term := startOneHost(t)
	term.run("echo 1 >/locks/a; mkfifo log")
	term.install("apply", "#!/bin/sh\ntest -e failed && exec cat >state; touch failed; exit 1")
	term.start("watch", "exec 7<>log 2>log 7<&-; exec lockfs watch /locks/a -- apply")
	term.await("grep -qx 'a 1' state")
}

func TestActivatedServerGetsItsSocket(t *testing.T) {
	t.Parallel()
	_, term := startOneHost(t)
	term.install("activate", "#!/bin/sh\nLISTEN_FDS=1 LISTEN_PID=$$ exec \"$@\" 3>socket")
	term.install("server", `#!/bin/sh
		test "$LISTEN_PID" = $$ && echo served >&3`)
	for _, command := range []string{"register /locks/web/a 1", "run /locks/job", "register /locks/web/a 1 -- lockfs run /locks/job"} {
		term.prints("activate lockfs "+command+" -- server 2>said; cat socket", "served\n")
	}
	t.Log("sockets that are meant for another process stay so")
	term.prints("LISTEN_PID=1 lockfs run /locks/job printenv LISTEN_PID", "1\n")
}
