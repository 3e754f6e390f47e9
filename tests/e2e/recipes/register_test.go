package recipes

import (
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
	term.start("a", "exec lockfs register /locks/web/a 1 -- server")
	term.awaitOutput("a", "started")
	term.awaitMembers("a=1")
	term.run("kill -HUP ${pid[a]}")
	term.awaitOutput("a", "reloaded with [a=1]")
	term.run("kill ${pid[a]}")
	mustContain(t, term.awaitExit("a", 7), "stopped with []")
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
	term.awaitState("first", "one 10.0.0.3:80\nother 0\n")
}

func TestMemberIsListedWhileItsCheckPasses(t *testing.T) {
	t.Parallel()
	_, term := startOneHost(t)
	term.install("check", "#!/bin/sh\nif [ -e hang ]; then sleep 1000 & echo $! >>hung; wait; fi; cat healthy")
	term.install("job", endlessJob)
	term.start("a", "exec lockfs register --check check --ttl 2s /locks/web/a 1 -- job")
	term.awaitOutput("a", "not listed: the check failed (exit status 1): cat: healthy")
	term.run("test ! -e /locks/web/a; touch healthy")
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
	term.run("touch finish; ! grep got a.out")
}

func TestRegisterSaysThatItWaitsBehindACommit(t *testing.T) {
	t.Parallel()
	_, term := startOneHost(t)
	term.start("a", "exec lockfs register /locks/web/a 1")
	term.awaitMembers("a=1")
	term.start("commit", "exec lockfs commit /locks/web static=3")
	term.await("grep -q '^file .*waiters=1' /locks/web/.lock@nl,status")

	term.start("b", "exec lockfs register /locks/web/b 2")
	term.awaitOutput("b", "not listed: its request is waiting")
	term.run("kill ${pid[commit]}")
	term.awaitMembers("a=1\nb=2")
}
