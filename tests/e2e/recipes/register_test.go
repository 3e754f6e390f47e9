package recipes

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// This file checks what discovery.md and the help say about `lockfs register`. Its usage errors are
// in tests/e2e/cli/testdata/discovery_mistakes.txtar.

// startOneHost returns a daemon, and a terminal in which `members DIR` prints the names and values
// of a directory's members.
func startOneHost(t *testing.T) (*harness.Daemon, *terminal) {
	d := harness.Start(t, "lock")
	term := openTerminal(t, d, newWorkDirectory(t))
	term.install("members", `#!/bin/sh
		sed -n 's/^value name=\([^ ]*\) .* token=[0-9]* data=/\1=/p' "$1/.lock@nl,values"`)
	return d, term
}

func (term *terminal) awaitMembers(members string) {
	term.t.Helper()
	term.await(`listed=$(members /locks/web) && test "$listed" = '` + members + `'`)
}

// trappingServer says which signals it gets, and exits with 7 once the file finish exists.
const trappingServer = `#!/bin/bash
	for signal in TERM INT HUP USR1; do trap "echo got $signal" $signal; done
	echo started
	until [ -e finish ]; do sleep 0.05 & wait; done
	exit 7`

func TestRegisterIsTransparent(t *testing.T) {
	t.Parallel()
	_, term := startOneHost(t)
	term.exits(3, "echo in | lockfs register /locks/web/a 1 -- sh -c 'cat; echo err >&2; echo more >&5; exit 3' >out 2>err 5>more")
	term.prints("cat out more; grep -v ^lockfs: err", "in\nmore\nerr\n")
	term.exits(exitKilled, "lockfs register /locks/web/a 1 -- sh -c 'kill -9 $$'")
	term.install("plain", "exit 4") // without a #! line
	term.exits(4, "lockfs register /locks/web/a 1 -- plain")

	t.Log("a key and its file's name are the same member")
	for _, name := range []string{"web:1", "web%3A1"} {
		term.start("key", "exec lockfs register /locks/web/"+name+" 1")
		term.awaitMembers("web%3A1=1")
		term.run("kill ${pid[key]}")
		term.awaitExit("key", 0)
		term.prints("members /locks/web", "")
	}
	term.await(`test -z "$(ls /locks/web)"`)
}

func TestRegisterLeavesBeforeItForwardsSIGTERM(t *testing.T) {
	t.Parallel()
	_, term := startOneHost(t)
	term.install("server", `#!/bin/sh
		trap 'echo "reloaded with [$(members /locks/web)]"' HUP
		trap 'echo "stopped with [$(members /locks/web)]"; exit 7' TERM
		echo started
		while :; do sleep 0.05; done`)
	term.start("a", "exec env --default-signal=HUP lockfs register /locks/web/a 1 -- server") // even under nohup(1)
	term.awaitOutput("a", "started")
	term.awaitMembers("a=1")
	term.run("kill -HUP ${pid[a]}")
	term.awaitOutput("a", "reloaded with [a=1]")
	term.run("kill ${pid[a]}")
	mustContain(t, term.awaitExit("a", 7), "stopped with []")
}

func TestServerKeepsServingUntilTheDelayEnds(t *testing.T) {
	t.Parallel()
	_, term := startOneHost(t)
	term.install("server", trappingServer)
	term.start("a", "exec lockfs register --stop-delay 1h /locks/web/a 1 -- server")
	term.awaitOutput("a", "started")
	term.awaitMembers("a=1")
	term.run("kill ${pid[a]}")
	term.awaitMembers("")
	term.run("kill -USR1 ${pid[a]}") // would be forwarded after SIGTERM
	term.awaitOutput("a", "got USR1")
	term.run("! grep 'got TERM' a.out && kill ${pid[a]}")
	term.awaitOutput("a", "got TERM")
	term.run("touch finish")
	term.awaitExit("a", 7)
}

// Each check takes its result from a pipe, and records whether the member is listed.
func TestMemberLeavesAfterSeveralFailuresInARow(t *testing.T) {
	t.Parallel()
	_, term := startOneHost(t)
	term.run("mkfifo results; exec 7<>results")
	term.install("check", "#!/bin/sh\nread -r code <&7; members /locks/web >>seen; exit $code")
	term.start("a", "exec lockfs register --check check --failures 3 --ttl 20s /locks/web/a 1")
	term.run("echo 0 >&7")
	term.awaitMembers("a=1")
	term.run(`: >seen; printf '%s\n' 1 1 0 1 1 1 >&7`)
	term.awaitMembers("")
	term.prints("grep -c a=1 seen", "6\n")
}

func TestRegisterDeliversSIGINTOnce(t *testing.T) {
	t.Parallel()
	_, term := startOneHost(t)
	term.install("server", trappingServer)
	for _, target := range []string{"${pid[a]}", "-${pid[a]}"} { // Ctrl-C signals the whole group
		term.start("a", "exec setsid env --default-signal=INT lockfs register /locks/web/a 1 -- server")
		term.awaitOutput("a", "started")
		term.awaitMembers("a=1")
		term.run("kill -INT -- " + target)
		term.awaitOutput("a", "got INT")
		term.awaitMembers("")
		term.run("kill -USR1 ${pid[a]}") // is forwarded after any second SIGINT
		term.awaitOutput("a", "got USR1")
		term.run("touch finish")
		term.awaitExit("a", 7)
		term.prints("rm finish; grep -c 'got INT' a.out", "1\n")
	}
}

// TestRegisterIgnoresAFrozenDaemon also checks that a pipeline ends, although the lock's holder
// cannot exit.
func TestRegisterIgnoresAFrozenDaemon(t *testing.T) {
	t.Parallel()
	d, term := startOneHost(t)
	term.install("server", trappingServer)
	term.start("a", "exec lockfs register --check 'echo >>checks' --ttl 4s /locks/web/a 1 -- server")
	term.awaitOutput("a", "started")
	term.awaitMembers("a=1")

	d.Pause(t)
	term.run(": >checks")
	term.start("b", "lockfs register /locks/web/b 2 -- echo served 2>&1 | cat")
	mustContain(t, term.awaitExit("b", 0), "served")
	term.await("test $(wc -l <checks) -ge 2")
	term.run("kill ${pid[a]}")
	term.awaitOutput("a", "got TERM")
	term.run("touch finish")
	term.awaitExit("a", 7)

	d.Continue()
	term.await(`test -z "$(ls /locks/web)"`)
}

func TestBothCommandsStartBeforeTheDaemon(t *testing.T) {
	t.Parallel()
	for _, o := range []outage{restart, crash} {
		t.Run(string(o), func(t *testing.T) {
			t.Parallel()
			d, term := startOneHost(t)
			if o == crash {
				d.Kill()
			} else {
				d.Terminate()
				d.WaitExit(time.Minute)
			}

			term.install("server", trappingServer)
			term.start("a", "exec lockfs register /locks/web/a 1 -- server")
			term.start("b", "exec lockfs register /locks/web/b 2")
			term.follow("list", "--members /locks/web")
			term.follow("values", "/locks/web")
			term.awaitOutput("a", "started")
			for _, name := range []string{"a", "b", "list", "values"} {
				term.awaitOutput(name, "; waiting")
			}
			term.run("test ! -e list.calls; test ! -e values.calls")
			if o == restart {
				term.prints("ls -A $M", "")
			}

			d.Start()
			term.awaitState("list", "a 1\nb 2\n")
			term.awaitState("values", "a 1\nb 2\n")
			term.awaitOutput("a", ": listed")
			term.prints("grep -c '; waiting' list.out", "1\n")
		})
	}
}

// TestOnlyLiveMembersAreListed checks that neither a replica that has no address yet is listed, nor
// the address of a dead one whose replacement was waiting for the name.
func TestOnlyLiveMembersAreListed(t *testing.T) {
	t.Parallel()
	_, term := startOneHost(t)
	term.start("other", "exec lockfs register /locks/web/other 0")
	term.awaitMembers("other=0")
	term.install("replica", `#!/bin/sh
		echo started; until [ -e "go.$1" ]; do sleep 0.05; done
		lockfs value $LOCKFS_FD --set "$1"; exec sleep 1000`)
	mustListOnlyTheOther := func(name string) {
		term.follow(name, "--members /locks/web") // a new follower starts with the current state
		term.await("test -e " + name + ".state")
		term.prints("cat "+name+".state", "other 0\n")
	}

	term.start("old", "exec lockfs run -q /locks/web/one -- replica 10.0.0.1:80")
	term.awaitOutput("old", "started")
	mustListOnlyTheOther("first")
	term.run("touch go.10.0.0.1:80")
	term.awaitState("first", "one 10.0.0.1:80\nother 0\n")

	term.start("new", "exec lockfs run -q /locks/web/one -- replica 10.0.0.2:80")
	term.awaitWaiter("/locks/web/one")
	term.run("kill ${pid[old]}")
	term.awaitOutput("new", "started")
	mustListOnlyTheOther("second")
	term.awaitState("first", "other 0\n")

	t.Log("register runs its command while the name is taken")
	term.install("job", endlessJob)
	term.start("third", "exec lockfs register /locks/web/one 10.0.0.3:80 -- job")
	term.awaitOutput("third", "started")
	term.awaitOutput("third", "the name is taken by ")
	term.run("kill ${pid[new]}")

	t.Log("register does not erase a value that belongs to no term")
	term.awaitOutput("third", "the name has a stored value")
	term.prints("cat /locks/web/one", "10.0.0.1:80")
	term.run(": >/locks/web/one")
	term.awaitState("first", "one 10.0.0.3:80\nother 0\n")
}

func TestMemberIsListedWhileItsCheckPasses(t *testing.T) {
	t.Parallel()
	_, term := startOneHost(t)
	term.install("check", "#!/bin/sh\nif [ -e hang ]; then sleep 1000 & echo $! >>hung; wait; fi; cat healthy")
	term.install("job", endlessJob)
	term.start("a", "exec lockfs register --check check --ttl 2s /locks/web/a 1 -- job")
	term.awaitOutput("a", "not listed: the check failed (exit status 1): cat: healthy")
	term.run("test ! -s /locks/web/a; touch healthy")
	term.awaitMembers("a=1")

	for _, fault := range []struct{ cause, fix string }{
		{"rm healthy", "touch healthy"},
		{"touch hang", "rm hang"},
		{"kill -STOP ${pid[a]}", "kill -CONT ${pid[a]}"},
	} {
		term.run(fault.cause)
		term.awaitMembers("")
		term.run(fault.fix)
		term.awaitMembers("a=1")
	}
	term.await("test -s hung && ! kill -0 $(cat hung)")
	term.prints("grep -c started a.out", "1\n")
	term.mustBeRunning("a")
}

func TestMemberRegistersAgainAfterLosingItsLock(t *testing.T) {
	t.Parallel()
	_, term := startOneHost(t)
	term.install("server", trappingServer)
	term.start("a", "exec lockfs register /locks/web/a 1 -- server")
	term.awaitOutput("a", "started")
	term.awaitMembers("a=1")
	for _, fault := range []string{"lockfs revoke /locks/web/a", "kill -9 $(pgrep -P ${pid[a]} register-holder)"} {
		term.run("before=$(grep -o 'token=[0-9]*' /locks/web/.lock@nl,values)")
		term.run(fault)
		term.await("grep token= /locks/web/.lock@nl,values | grep -vw $before")
	}

	t.Log("register is killed")
	term.run("kill -9 ${pid[a]}")
	term.awaitExit("a", exitKilled)
	term.awaitMembers("")
	term.run("! grep got a.out")
}

func TestMembersAndDirectoryLocksIgnoreEachOther(t *testing.T) {
	t.Parallel()
	_, term := startOneHost(t)
	term.start("a", "exec lockfs register /locks/web/a 1")
	term.awaitMembers("a=1")
	term.run("lockfs commit /locks/web static=3 && lockfs commit /locks color=red")
	mustContain(t, term.run("! lockfs commit /locks/web static=4 a=2 2>&1"), "a file is a member")
	term.prints("cat /locks/web/static /locks/web/a", "31")

	term.install("job", endlessJob)
	term.start("backup", "exec lockfs run /locks/web -- job")
	term.awaitOutput("backup", "started")
	term.start("b", "exec lockfs register /locks/web/b 2")
	term.awaitMembers("a=1\nb=2")
}

func TestMemberStaysListedThroughItsDaemonsRestartAndReload(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1})
	work, d := newWorkDirectory(t), c.Hosts[1]
	follower, term := openTerminal(t, c.Hosts[0], work), openTerminal(t, d, work)
	const isPresent = "grep 'name=a .* token=' /locks/web/.lock@nl,values | grep -v away="
	term.start("a", "exec lockfs register /locks/web/a 1")
	follower.await(isPresent)
	follower.start("list", "exec lockfs watch --members /locks/web")
	follower.awaitOutput("list", "a 1")

	before := follower.run(isPresent)
	d.TakeOver()
	c.Hosts[0].TakeOver()
	follower.prints(isPresent, before)

	d.Terminate()
	d.WaitExit(time.Minute)
	follower.await("grep 'name=a .* away=1' /locks/web/.lock@nl,values")
	follower.run("grep -q '^file .* holders=0' /locks/web/a@nl,status")
	term.awaitOutput("a", "cannot renew: ")
	d.Start()
	follower.await(isPresent)
	follower.prints("cat list.out", "a 1\n\n")

	term.run("kill -9 ${pid[a]}")
	follower.await("test $(wc -l <list.out) = 3 && test ! -e /locks/web/a")
}

func TestCachedLocksDoNotKeepAMemberFromItsName(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1})
	work := newWorkDirectory(t)
	terms := []*terminal{openTerminal(t, c.Hosts[0], work), openTerminal(t, c.Hosts[1], work)}
	terms[0].run("mkdir /locks/web && touch /locks/web/a")
	for i, term := range terms {
		name := fmt.Sprint("reader", i)
		term.start(name, "until [ -e finish ]; do cat /locks/web/a@pr,wait=0 && echo read; sleep 0.3; done")
		term.awaitOutput(name, "read")
	}
	terms[0].start("a", "exec lockfs register /locks/web/a 1")
	terms[0].await("grep -q token= /locks/web/.lock@nl,values")
	terms[0].run("touch finish")
}

func TestMemberBelongsToTheUserWhoOpenedIt(t *testing.T) {
	t.Parallel()
	_, term := startOneHost(t)
	const asOther = "setpriv --reuid 1000 --regid 1000 --clear-groups "
	if os.Geteuid() != 0 {
		t.Skip("changing the user needs root")
	}
	term.run("mkdir /locks/web && exec 9>/locks/web/.lock@nl,member=1/a && printf 'up data=1' >&9")
	term.run(asOther + "sh -c 'echo leave >/locks/web/.lock@nl,member=1/a' 9>&-")
	mustContain(t, term.run("! "+asOther+"bash -c 'printf \"up data=2\" >/locks/web/.lock@nl,member=1/a' 2>&1"), "Permission denied")
	term.prints("touch /locks/barrier; cat /locks/web/a", "1")

	term.run(asOther + "printf 'failing data=1' >&9")
	term.await("test ! -s /locks/web/a")
	t.Log("it does not return to a directory that has been moved")
	term.run("mv /locks/web /locks/old")
	mustContain(t, term.run("! printf 'up data=1' 2>&1 >&9"), "No such file")
}

func TestMemberThatDoesNotRenewLeavesTheListEvenAfterAReload(t *testing.T) {
	t.Parallel()
	d := harness.StartCluster(t, harness.ClusterOptions{Hosts: 1}).Hosts[0]
	term := openTerminal(t, d, newWorkDirectory(t))
	term.run("mkdir /locks/web && exec 9>/locks/web/.lock@nl,member=1/a")
	for _, request := range []string{"up", "up data=", "down data=1", "up ttl=0 data=1", "up ttl=x data=1"} {
		mustContain(t, term.run("! printf '"+request+"' 2>&1 >&9"), "Invalid argument")
	}

	term.run("printf 'up ttl=3s data=1' >&9")
	d.TakeOver()
	term.await("test -e /locks/web/a && test ! -s /locks/web/a")
	term.prints("printf 'up data=2' >&9 && cat /locks/web/a", "2")
	term.run("echo leave >&9")
	term.await("test ! -e /locks/web/a")
}
