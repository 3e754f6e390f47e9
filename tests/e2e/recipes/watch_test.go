package recipes

import (
	"encoding/json"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

// This file checks what discovery.md and the help say about `lockfs watch`. See also
// cmd/internal/discovery, whose tests cover the order of events in its main loop.

func TestWatchCreatesNothing(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "getfattr")
	_, term := startOneHost(t)
	term.run("mkdir /locks/empty")
	watches := map[string]string{
		"file": "/locks/new/a", "directory": "/locks/new", "list": "--members /locks/new",
		"file2": "/locks/empty/a", "directory2": "/locks/empty/", "list2": "--members /locks/empty",
	}
	for name, arguments := range watches {
		term.follow(name, arguments)
	}
	for _, name := range []string{"directory2", "list2"} {
		term.awaitState(name, "")
	}
	for _, name := range []string{"file", "directory", "list", "file2"} {
		term.awaitOutput(name, "it does not exist")
		term.run("test ! -e " + name + ".calls")
	}
	term.prints("ls -A /locks /locks/empty | grep -v :; getfattr --absolute-names -d /locks/empty | grep ephemeral || true", "empty\n\n")

	term.run("mkdir /locks/new; lockfs commit /locks/new a=1 b=2; echo 3 >/locks/empty/a")
	term.awaitState("file", "a 1\n")
	term.awaitState("directory", "a 1\nb 2\n")
	term.awaitState("file2", "a 3\n")
	term.awaitState("directory2", "a 3\n")
	term.prints("cat /locks/empty/a@pr; ls /locks/empty; cat list2.state", "3\na\n")

	t.Log("the file is replaced, and then the directory")
	term.run("sed -i s/1/4/ /locks/new/a")
	term.awaitState("file", "a 4\n")
	term.run("mv /locks/new /locks/old; mv /locks/empty /locks/new")
	term.awaitState("file", "a 3\n")
	term.awaitState("directory", "a 3\n")

	t.Log("a path that has existed counts as empty")
	term.run("rm -r /locks/new")
	term.awaitState("file", "")
	term.awaitState("directory", "")
}

func TestWatchOnce(t *testing.T) {
	t.Parallel()
	_, term := startOneHost(t)
	term.run("mkdir /locks/d; lockfs commit /locks/d a=1 b=2")
	term.prints("lockfs watch --once /locks/d", "a 1\nb 2\n")
	term.prints("lockfs watch --once --members /locks/d", "")
	term.exits(3, "lockfs watch --once /locks/d/a -- sh -c 'cat >>got; exit 3'")
	mustContain(t, term.exits(66, "lockfs watch --once /locks/typo -- sh -c 'echo wiped >got'"), "does not exist")
	term.prints("cat got", "a 1\n")
}

func TestWatchFollowsALinkIntoTheMount(t *testing.T) {
	t.Parallel()
	_, term := startOneHost(t)
	term.run("ln -s /locks/d/a inner; ln -s inner leader; ln -s /locks/d settings")
	term.follow("file", "leader")
	term.follow("directory", "settings/")
	term.awaitOutput("file", "it does not exist")
	term.awaitOutput("directory", "it does not exist")
	term.run("mkdir /locks/d; echo 1 >/locks/d/a")
	term.awaitState("file", "leader 1\n")
	term.awaitState("directory", "a 1\n")
}

func TestWatchPassesHostileNamesAndValues(t *testing.T) {
	t.Parallel()
	_, term := startOneHost(t)
	term.run(`mkdir /locks/d; printf '1\nforged 2\0\377\\n\n' >/locks/d/$'a b\nc\377'`)
	const line = `a\x20b\nc\xff 1\nforged 2\x00\xff\\n` + "\n"
	term.follow("directory", "/locks/d")
	term.awaitState("directory", line)
	term.follow("file", `/locks/d/$'a b\nc\377'`)
	term.awaitState("file", line)

	term.follow("json", "--json /locks/d")
	term.await("test -e json.state")
	var entries []struct {
		Name  []byte `json:"name-bytes"`
		Value []byte `json:"value-bytes"`
	}
	fixture.Must(t, json.Unmarshal([]byte(term.run("cat json.state")), &entries))
	if len(entries) != 1 || string(entries[0].Name) != "a b\nc\xff" || string(entries[0].Value) != "1\nforged 2\x00\xff\\n\n" {
		t.Errorf("--json gives %q", entries)
	}
}

func TestWatchRetriesAndTerminatesItsCommand(t *testing.T) {
	t.Parallel()
	_, term := startOneHost(t)
	term.install("apply", `#!/bin/sh
		[ -e failed ] || { touch failed; exit 3; }
		trap 'sleep 0.1; echo terminated; exit' TERM
		cat
		while :; do sleep 0.05; done`)
	term.run("echo 1 >/locks/a")
	term.start("watch", "exec lockfs watch /locks/a -- apply")
	term.awaitOutput("watch", "a 1")
	term.run("kill ${pid[watch]}")
	mustContain(t, term.awaitExit("watch", 0), "apply failed with exit code 3; running it again in 1s\n", "terminated\n")
}

func TestWatchRefusesADirectoryAboveTheLimit(t *testing.T) {
	t.Parallel()
	_, term := startOneHost(t)
	term.run("for i in $(seq 17); do head -c 256K /dev/zero >/locks/$i; done") // the text has four bytes for each
	mustContain(t, term.exits(exitRefused, "lockfs watch /locks"), "16 MiB")
}

// TestWatchFollowsAMountPoint uses a bind mount, as a container's volume is.
func TestWatchFollowsAMountPoint(t *testing.T) {
	t.Parallel()
	_, term := startOneHost(t)
	term.run("mkdir /locks/d; echo 1 >/locks/d/a")
	term.follow("early", "volume")
	term.awaitOutput("early", "not in a lockfs mount")

	term.run("mkdir volume; mount --bind /locks/d volume")
	defer term.run("umount --lazy volume")
	term.follow("late", "volume")
	term.awaitState("early", "a 1\n")
	term.awaitState("late", "a 1\n")
}

// TestWatchStopsWhileItsDaemonIsFrozen checks the two things that an exit needs. It cannot wait for
// the exit itself, which is impossible if the daemon happens to freeze in the middle of a request.
func TestWatchStopsWhileItsDaemonIsFrozen(t *testing.T) {
	t.Parallel()
	d, term := startOneHost(t)
	term.install("apply", `#!/bin/sh
		trap 'echo terminated; exit' TERM
		cat
		while :; do sleep 0.05; done`)
	term.run("mkdir /locks/d; echo 1 >/locks/d/a; echo 1 >/locks/d/.lock")
	names := []string{"w1", "w2", "w3", "w4"} // it is chance which thread calls the daemon
	for _, name := range names {
		// For a directory's own value, watch keeps calling the daemon. Otherwise it sleeps in epoll.
		term.start(name, "exec lockfs watch /locks/d/.lock -- apply")
		term.awaitOutput(name, ".lock 1")
	}
	term.run("mkfifo frozen")
	term.start("stream", "exec 9</locks/d/a@events; echo open; read -r _ <frozen; exec 9<&-; echo closed")
	term.awaitOutput("stream", "open")

	d.Pause(t)
	defer d.Continue()
	term.run("echo >frozen")
	term.awaitOutput("stream", "closed")
	for _, name := range names {
		term.await("grep -q 'fuse\\|request_wait' /proc/${pid[" + name + "]}/task/*/wchan")
		term.run("kill ${pid[" + name + "]}")
		term.awaitOutput(name, "terminated")
	}
}
