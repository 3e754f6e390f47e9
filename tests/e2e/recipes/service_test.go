package recipes

import (
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

// This file checks how `lockfs run` and `lockfs register` stand in for their command in a service.
// tests/system/systemd does so with the real systemd.

// serviceManager starts a command as systemd does, and passes signals to it. It prints each
// notification with its sender's role, and at last the command's result, where -N is signal N.
const serviceManager = `#!/usr/bin/env python3
import os, select, signal, socket, struct, subprocess, sys
inbox = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
inbox.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
inbox.bind("")
os.environ["NOTIFY_SOCKET"] = "@" + inbox.getsockname()[1:].decode()
launcher = 'ulimit -c 0; SYSTEMD_EXEC_PID=$$ WATCHDOG_PID=$$ exec "$@"'
for number in signal.SIGHUP, signal.SIGTERM, signal.SIGABRT, signal.SIGUSR1, signal.SIGWINCH, signal.SIGCONT:
    signal.signal(number, lambda number, _: main.send_signal(number))
main = subprocess.Popen(["sh", "-c", launcher, "sh", *sys.argv[1:]], start_new_session=True)
exited = os.pidfd_open(main.pid)
while inbox in select.select([inbox, exited], [], [])[0]:
    text, control, _, _ = inbox.recvmsg(4096, 4096)
    sender = struct.unpack("3i", control[0][2])[0]
    files = [fd for _, _, data in control[1:] for (fd,) in struct.iter_unpack("i", data)]
    contents = [os.read(fd, 100).decode() for fd in files if b"FDSTORE" in text]
    print("main:" if sender == main.pid else "other:", *text.decode().split("\n"), *contents, flush=True)
    for fd in files:
        os.close(fd)
print("result:", main.wait())`

var wrappers = map[string]string{
	"run":      "lockfs run /locks/job --",
	"keyed":    "lockfs run --max-outage 1m /locks/job --",
	"register": "lockfs register --stop-delay 0 /locks/web/a 1 --",
	"nested":   "lockfs register --stop-delay 0 /locks/web/a 1 -- lockfs run /locks/job --",
}

// A service is a command under serviceManager, in a PID namespace of its own.
type service struct{ *terminal }

func newService(t *testing.T) service {
	fixture.NeedPrograms(t, "python3")
	_, term := startOneHost(t)
	term.install("manager", serviceManager)
	term.install("server.py", readFile(t, "tests/system/systemd/server.py"))
	term.run("mkfifo orders; exec 7<>orders")
	return service{term}
}

func (s service) launch(command string) {
	s.run(": >log")
	s.start("service", "exec "+inNamespace+"manager "+command+" 7<&-")
}

func (s service) awaitLog(text string) {
	s.t.Helper()
	s.await("grep -q '^" + text + "' log")
}

// order has server.py do something, and waits until it has.
func (s service) order(line string) {
	s.t.Helper()
	s.run("echo '" + line + "' >&7")
	s.awaitLog("done: " + line)
}

func (s service) signal(name string) { s.run("kill -" + name + " $(pgrep -P ${pid[service]})") }

func TestCommandIsTheMainProcessOfItsService(t *testing.T) {
	t.Parallel()
	for name, wrapper := range wrappers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newService(t)
			s.launch(wrapper + " python3 server.py")
			s.order("notify READY=1")
			s.order("helper STATUS=helper")
			s.awaitLog("started by systemd")

			t.Log("a successor takes the command's place")
			s.order("hand-over old")
			s.order("notify STATUS=successor")
			s.signal("HUP")
			s.await(`grep -q "^reloaded $(sed -n 's/^successor //p' log)$" log`)
			s.run("echo 'store-and-exit treasure' >&7")
			mustContain(t, s.awaitExit("service", 0), "main: READY=1\n", "main: WATCHDOG=1\n", "other: STATUS=helper\n",
				"main: STATUS=successor\n", "main: FDSTORE=1 FDPOLL=0 treasure\n", "result: 3\n")
			s.fails("grep MAINPID service.out || grep 'the worker got' log")

			for signal, result := range map[string]string{"TERM": "result: -15\n", "ABRT": "result: -6\n"} {
				s.launch(wrapper + " python3 server.py")
				s.awaitLog("listening")
				s.signal(signal)
				mustContain(t, s.awaitExit("service", 0), result)
			}
		})
	}
}

func TestOnlyTheCommandNotifiesAsTheMainProcess(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "systemd-notify")
	s := newService(t)
	s.launch("lockfs register --check 'systemd-notify --status check' /locks/web/a 1 -- python3 server.py")
	s.awaitOutput("service", "other: STATUS=check")

	t.Log("a stranger gets no message through, and a helper cannot make itself the main process")
	s.order("notify STATUS=first")
	s.run(`server=$(pgrep --ns "$(pgrep -P ${pid[service]})" --nslist pid -x -f 'python3 server.py' | head -n 1)
		env "$(grep -z ^NOTIFY_SOCKET= /proc/$server/environ | tr -d '\0')" systemd-notify --status stranger`)
	s.run("echo 'hand-over new' >&7")
	mustContain(t, s.awaitExit("service", 0), "result: 0\n")
	s.fails("grep -E 'stranger|MAINPID|main: STATUS=check' service.out")

	t.Log("systemd-notify can be the command")
	s.launch("lockfs run /locks/job systemd-notify --ready")
	mustContain(t, s.awaitExit("service", 0), "main: READY=1\n")
}

func TestStandbyOutlastsTimeoutsAndReloads(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string]string{"plain": "", "persistent": "--persistent"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newService(t)
			s.start("rival", "exec lockfs run /locks/job sh -c 'echo started; exec sleep 1000'")
			s.awaitOutput("rival", "started")
			s.launch("lockfs run " + flags + " /locks/job python3 server.py")
			s.awaitOutput("service", "main: EXTEND_TIMEOUT_USEC=90000000 STATUS=waiting for the lock")
			s.signal("HUP")
			s.awaitWaiter("/locks/job")
			s.fails("grep -E 'READY|WATCHDOG' service.out")

			s.run("kill ${pid[rival]}")
			s.awaitLog("listening")
			s.run("echo 'exit 0' >&7")
			mustContain(t, s.awaitExit("service", 0), "STATUS=\n", "result: 0\n")
		})
	}
}

func TestStandbyStopsWhateverTheKillSignal(t *testing.T) {
	t.Parallel()
	s := newService(t)
	s.run("lockfs hold /locks/job")
	for _, signal := range []string{"WINCH", "HUP"} {
		s.launch("lockfs run /locks/job touch started")
		s.awaitOutput("service", "STATUS=waiting for the lock")
		s.signal(signal)
		s.signal("CONT")
		mustContain(t, s.awaitExit("service", 0), "result: -15\n")
	}
	s.fails("test -e started")
}

func TestServerBehindAScriptGetsToStop(t *testing.T) {
	t.Parallel()
	s := newService(t)
	s.install("server", trappingServer)
	s.launch("lockfs run --grace 0 /locks/job sh -c 'server; true'")
	s.awaitOutput("service", "started")
	s.signal("TERM")
	s.awaitOutput("service", "got TERM")
	s.run("touch finish")
	mustContain(t, s.awaitExit("service", 0), "result: -15\n")
}

func TestOnlyTheServerKeepsItsActivationDescriptors(t *testing.T) {
	t.Parallel()
	s := newService(t)
	s.install("activate", "#!/bin/sh\nLISTEN_FDS=1 LISTEN_PID=$$ exec \"$@\" 3>connection")
	s.run("mkfifo connection")
	s.launch("activate " + wrappers["nested"] + " sh -c 'echo bye >&3; exec sleep 1000 3>&-'")
	s.prints("timeout 60 cat connection", "bye\n")
	s.signal("TERM")
	s.awaitExit("service", 0)
}

func TestServiceReportsACommandThatCannotStart(t *testing.T) {
	t.Parallel()
	s := newService(t)
	s.install("broken", "#!/no/such/interpreter")
	s.launch("lockfs run --persistent /locks/job broken")
	mustContain(t, s.awaitExit("service", 0), "cannot be executed: no such file or directory", "result: 69\n")
	s.run("lockfs run -w 60 /locks/job true") // no orphan is left
}
