package recipes

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

const productionPage = "cmd/manual/production.md"

// pausedJob says that it has started, waits for the file "proceed", and then runs its arguments.
const pausedJob = `#!/bin/sh
echo started
until [ -e proceed ]; do sleep 0.05; done
"$@" && echo finished`

// openDrainTerminal opens a terminal in which `lockfs drain` finds d, and Python finds the package.
func openDrainTerminal(t *testing.T, d *harness.Daemon, work string) *terminal {
	t.Helper()
	python, err := filepath.Abs(filepath.Join(top, "fs/python"))
	fixture.Must(t, err)
	term := openTerminal(t, d, work)
	term.shell.MustRun("export LOCKFS_MOUNT=$M PYTHONDONTWRITEBYTECODE=1 PYTHONUNBUFFERED=1 PYTHONPATH=" + python)
	term.install("job", pausedJob)
	return term
}

func startDrainHost(t *testing.T, args ...string) (*harness.Daemon, *terminal) {
	t.Helper()
	d := harness.Prepare(t, harness.Options{Views: []string{"lock", "posix"}, Args: args})
	d.Start()
	return d, openDrainTerminal(t, d, newWorkDirectory(t))
}

// python returns a command that runs a program after importing the usual modules.
func python(program string) string {
	return "python3 -c 'import fcntl, lockfs, os, subprocess, sys\n" + program + "'"
}

// mustBeRefused types a command that must fail because of the drain.
func (term *terminal) mustBeRefused(command string) {
	term.t.Helper()
	out := term.run("! ( " + command + "\n)")
	for _, text := range []string{"No locks available", "this host is draining", "DisconnectedError"} {
		if strings.Contains(out, text) {
			return
		}
	}
	term.t.Errorf("%s printed %q, want a refusal", command, out)
}

func TestRoutineRestartKillsNobody(t *testing.T) {
	t.Parallel()
	d, term := startDrainHost(t, "--drain", "0s") // so a restart alone would kill both jobs
	term.install("sudo", "#!/bin/sh\nexec \"$@\"")
	term.install("systemctl", fmt.Sprintf("#!/bin/sh\n[ \"$*\" = 'restart lockfs' ] && kill %d", d.PID()))
	term.start("run", "exec lockfs run /locks/backup -- job lockfs run /locks/step -- true")
	term.start("flock", "exec flock /locks/report job flock /locks/other-step true")
	term.awaitOutput("run", "started")
	term.awaitOutput("flock", "started")

	term.start("restart", codeBlock(t, productionPage, "sudo lockfs drain"))
	term.awaitOutput("restart", "/backup is held EX by process")
	term.awaitOutput("restart", "/report is held EX by process")
	mustContain(t, term.exits(exitRefused, "lockfs run /locks/newcomer -- true"), "this host is draining")
	term.run("lockfs ready --data-dir " + filepath.Join(d.Dir, "data"))

	term.run("touch proceed")
	mustContain(t, term.awaitExit("run", 0), "finished")
	mustContain(t, term.awaitExit("flock", 0), "finished")
	mustContain(t, term.awaitExit("restart", 0), "is drained")
	if code := d.WaitExit(time.Minute); code != 0 {
		t.Fatalf("the daemon exited with %d, want 0", code)
	}
	d.Start()
	term.run("lockfs run /locks/newcomer -- true")
}

// lockRequests has a command for each way to ask for a lock.
var lockRequests = []string{
	"exec 9<>/locks/file",
	"exec 9<>/locks/new",
	"exec 9</locks/file@pr",
	"exec 9>/locks/file@pw",
	"exec 9</locks/new-alias@ex,create",
	"flock /locks/file true",
	"flock -s /posix/file true",
	"exec 9>/locks/file; flock 9",
	"exec 9>>/locks/file; flock -s 9",
	"exec 9</locks/file@nl; lockfs convert 9 EX",
	"lockfs run /locks/file -- true",
	"lockfs run -s /locks/ -- true",
	"lockfs run /locks/new-run -- true",
	"lockfs run --slots 2 /locks/slots -- true",
	python(`fcntl.lockf(open("/posix/file", "r+"), fcntl.LOCK_EX)`),
	python(`fcntl.flock(open("/locks/file", "a+"), fcntl.LOCK_EX)`),
	python(`with lockfs.Locks("/locks/keys").lock("k"): pass`),
}

func TestDrainRefusesNewcomersButServesOutputAndDescendants(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "python3")
	d, term := startDrainHost(t)
	term.run("touch /locks/file")
	term.install("steps", "#!/bin/bash\nset -ex\n("+strings.Join(lockRequests, ")\n(")+")")
	term.start("holder", "exec flock /locks/held job steps")
	term.awaitOutput("holder", "started")
	term.exits(exitBusy, "lockfs drain -n")

	d.TakeOver()
	mustContain(t, term.run("lockfs status"), "draining-since")
	for _, request := range lockRequests {
		term.mustBeRefused(request)
	}
	term.run("test ! -e /locks/new && test ! -e /locks/new-alias")

	term.run("echo a >/locks/output; echo b >>/locks/output; cp /locks/output /locks/copy; sed -i s/a/c/ /locks/copy")
	term.run(python(`with open("/locks/copy", "a+") as f: f.write("d")`))
	term.run("mkdir /locks/dir; mv /locks/copy /locks/dir/; rm /locks/output")
	term.prints("cat /locks/dir/copy", "c\nb\nd")

	term.run("touch proceed")
	term.awaitExit("holder", 0)
	term.run("lockfs drain")
	term.run("lockfs drain --end; steps")
}

func TestDrainServesEveryKindOfHolderAndWaitsForIt(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "python3")
	const rest = "job flock /locks/step true"
	const callRest = `subprocess.run("` + rest + `", shell=True)`
	holders := []struct{ name, command string }{
		{"subshell", "exec 9<>/locks/held; job true; exec 8<>/locks/step"},
		{"descriptor", "exec 9</locks/held; flock -s 9; " + rest},
		{"detached", "exec flock /locks/held sh -c '(" + rest + " &) | cat'"},
		{"closed", "exec lockfs run -o /locks/held -- " + rest},
		{"range", python(`f = open("/posix/held", "r+"); fcntl.lockf(f, fcntl.LOCK_EX); ` + callRest)},
		{"package", python(`with lockfs.Locks("/locks/keys").lock("held"): ` + callRest)},
	}
	_, term := startDrainHost(t)
	term.run("touch /locks/held")
	for _, h := range holders {
		term.start(h.name, h.command)
		term.awaitOutput(h.name, "started")
		mustContain(t, term.exits(exitBusy, "lockfs drain -n"), "/held ")
		term.run("touch proceed; lockfs drain")
		mustContain(t, term.awaitExit(h.name, 0), "finished")
		term.run("rm proceed; lockfs drain --end")
	}
}

func TestDrainDoesNotWaitForThoseWhomAStopSpares(t *testing.T) {
	t.Parallel()
	_, term := startDrainHost(t)
	term.start("log", "exec job true >>/locks/log")
	term.start("server", "exec job true >/locks/server-log")
	term.start("outage", "exec lockfs run --max-outage 5m /locks/long -- job sh -c '! flock /locks/step true'")
	term.start("member", "exec lockfs register /locks/web/a 1")
	term.run("lockfs hold /locks/paused --for 1h")
	term.await("lockfs ls /locks/log | grep -q PW && lockfs ls /locks/server-log | grep -q PW && lockfs services /locks/web | grep -qw a")
	term.awaitOutput("outage", "started")

	term.await("lockfs drain -n") // once the logs have been written to
	mustContain(t, term.run("lockfs drain"), "lockfs maintenance", "/web/a is registered", "--max-outage", "/long is held",
		"stay open for writing", "/log is held PW", "is drained")
	term.run("grep 'name=a .* token=' /locks/web/.lock@nl,values | grep -v away=")
	term.run("lockfs hold --extend /locks/paused --for 2h && lockfs hold --release /locks/paused")
	term.run("touch proceed")
	mustContain(t, term.awaitExit("outage", 0), "No locks available", "finished") // the restart would terminate that step
}

func TestDrainLetsATransactionOnAnOptedOutFileFinish(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "python3")
	_, term := startDrainHost(t)
	term.run("touch $P/db; setfattr -n user.lockfs.fence -v none $P/db")
	term.start("writer", "exec "+python(`f = open(sys.argv[1], "r+"); fcntl.lockf(f, fcntl.LOCK_EX, 1, 0)
subprocess.run(["job", "true"], check=True); fcntl.lockf(f, fcntl.LOCK_EX, 1, 1)`)+" $P/db")
	term.awaitOutput("writer", "started")
	term.run("lockfs drain; touch proceed")
	term.awaitExit("writer", 0)
}

func TestDrainSendsWaitersLeadersAndJobsToOtherHosts(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "python3")
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1, Views: []string{"lock", "posix"}})
	work := newWorkDirectory(t)
	other, term := openDrainTerminal(t, c.Hosts[0], work), openDrainTerminal(t, c.Hosts[1], work)
	lead := python(`def work(lock):
    print("leads")
    lock.lost.wait()
    print("steps down")
lockfs.Locks("/locks/leaders").lead("l", work)`)
	lockRange := `f = open("/posix/range", "w"); fcntl.lockf(f, fcntl.LOCK_EX); `
	term.start("leader", "exec "+lead)
	term.awaitOutput("leader", "leads")
	other.start("holder", "exec flock /locks/busy "+python(lockRange+`subprocess.run(["job", "true"])`))
	other.awaitOutput("holder", "started")
	term.start("flock", "exec flock /locks/busy true")
	term.start("range", "exec "+python(lockRange))
	term.start("standby", "exec lockfs run /locks/busy -- echo runs")
	term.await("[ $(lockfs ls /locks | grep -c ' waiting ') = 3 ]")

	term.run("lockfs drain")
	term.awaitOutput("leader", "steps down")
	term.awaitOutput("flock", "No locks available")
	term.awaitOutput("range", "No locks available")
	term.awaitOutput("standby", "waiting, but this host is draining")
	other.run(python(`lockfs.Locks("/locks/leaders").lead("l", print)`))

	term.start("cron", "exec lockfs run --verbose --once-per 1d /locks/daily -- touch ran-here")
	term.awaitOutput("cron", "this host is draining")
	other.run("lockfs run --once-per 1d /locks/daily -- true")
	term.awaitExit("cron", 0)
	term.run("test ! -e ran-here; touch proceed")
	other.awaitExit("holder", 0)
	other.run(python(lockRange))

	term.run("lockfs drain --end")
	mustContain(t, term.awaitExit("standby", 0), "runs")
	term.await("[ $(grep -c leads leader.out) = 2 ]")
}

func TestDrainSucceedsOnlyIfTheHostIsDrained(t *testing.T) {
	t.Parallel()
	d, term := startDrainHost(t)
	term.start("holder", "exec lockfs run /locks/held -- job true")
	term.awaitOutput("holder", "started")
	mustContain(t, term.exits(exitBusy, "lockfs drain -w 0.2"), "/held is held EX", "(job)", "lockfs drain --end")
	term.mustBeRefused("flock /locks/newcomer true")

	term.start("interrupted", "exec env --default-signal=INT lockfs drain")
	term.awaitOutput("interrupted", "/held is held")
	term.run("kill -INT ${pid[interrupted]}")
	mustContain(t, term.awaitExit("interrupted", 130), "lockfs drain --end")
	term.mustBeRefused("flock /locks/newcomer true")

	term.start("ended", "exec lockfs drain")
	term.awaitOutput("ended", "/held is held")
	d.TakeOver()
	term.run("lockfs drain --end")
	mustContain(t, term.awaitExit("ended", exitBusy), "has ended the drain")

	term.start("stopped", "exec lockfs drain")
	term.awaitOutput("stopped", "/held is held")
	d.Terminate()
	mustContain(t, term.awaitExit("stopped", exitRefused), "shutting down")
	term.run("touch proceed")
}

func TestOtherUsersCannotDrain(t *testing.T) {
	t.Parallel()
	fixture.NeedRoot(t)
	_, term := startDrainHost(t)
	const asNobody = "setpriv --reuid 65534 --regid 65534 --clear-groups "
	mustContain(t, term.exits(exitRefused, asNobody+"lockfs drain"), "only root and the daemon")
	term.run("flock /locks/file true; lockfs drain")
	term.exits(exitRefused, asNobody+"lockfs drain --end")
	term.mustBeRefused("flock /locks/file true")
}
