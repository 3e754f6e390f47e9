package victims

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

type fate string

const (
	terminated fate = "terminated"
	spared     fate = "spared"
)

// ordinaryPrograms lists programs that use the file $F, in a directory $DIR of their own. Once a
// program is ready, it writes the PID that the test checks to $OUT. $REST and Python's rest() do
// that, and then sleep and ignore SIGTERM. $DETACH does the same after its parent has exited.
var ordinaryPrograms = []struct {
	name    string
	want    fate
	command string
}{
	// A script that writes its PID to its lock file is still a holder.
	{"bash-writes-pid", terminated, `bash -c 'exec 9>$F; echo $$ >&9; exec $REST'`},
	{"bash-writes-pid-to-3", terminated, `bash -c 'exec 3>$F; echo $$ >&3; exec $REST'`},
	{"bash-writes-pid-to-200", terminated, `bash -c 'exec 200>$F; echo $$ >&200; exec $REST'`},
	{"dash-writes-pid", terminated, `dash -c 'exec 9>$F; echo $$ >&9; exec $REST'`},
	{"zsh-writes-pid", terminated, `zsh -c 'exec 9>$F; echo $$ >&9; exec $=REST'`},
	{"ksh-writes-pid", terminated, `ksh -c 'exec 9>$F; echo $$ >&9; $REST; :'`},
	{"busybox-writes-pid", terminated, `busybox sh -c 'exec 9>$F; echo $$ >&9; exec $REST'`},

	// Other requests.
	{"bash-opens-3", terminated, `bash -c 'exec 3>$F; exec $REST'`},
	{"python-idle-writer", terminated, `$PY 'f = open(F, "w"); rest()'`},
	{"python-updates", terminated, `touch $F; $PY 'f = open(F, "r+"); f.write("1"); f.flush(); rest()'`},
	{"append-and-flock", terminated, `bash -c 'exec 9>>$F; flock 9; exec $REST'`},
	{"append-and-lockf", terminated, `$PY 'f = open(F, "a"); lockf(f, LOCK_EX); rest()'`},
	{"lockf-again", terminated, `$PY 'f = open(F, "w"); lockf(f, LOCK_EX); lockf(f, LOCK_UN); lockf(f, LOCK_EX); rest()'`},
	{"lockf-and-detach", terminated, `$PY 'f = open(F, "w"); lockf(f, LOCK_EX); detach(); rest()'`},
	{"flock-and-lockf-unlock", terminated, `$PY 'f = open(F, "w"); flock(f, LOCK_EX); lockf(f, LOCK_UN); rest()'`},
	{"new-ephemeral-file", terminated, `setfattr -n user.lockfs.ephemeral -v 1 $DIR; $PY 'f = open(F, "x+"); rest()'`},

	// Output.
	{"append", spared, `bash -c 'exec 9>>$F; exec $REST'`},
	{"child-writes-to-3", spared, `bash -c 'exec 3>$F; date >&3; exec $REST'`},
	{"job-of-finished-script", spared, `bash -c 'exec 9>$F; echo $$ >&9; $DETACH $$ &'`},
	{"dash-saves-stdout", spared, `dash -c '{ echo v; $REST >/dev/null; } >$F; :'`},
	{"python-logging", spared, `$PY 'import logging; logging.basicConfig(filename=F); rest()'`},
	{"python-writes", spared, `$PY 'f = open(F, "w"); f.write("1"); f.flush(); rest()'`},
	{"python-writes-and-detaches", spared, `$PY 'f = open(F, "w"); f.write("1"); f.flush(); detach(); rest()'`},
	{"python-buffers", spared, `$PY 'write_slowly()'`},
	{"mkstemp", spared, `$PY 'import tempfile; tempfile.mkstemp(dir=os.environ["DIR"]); rest()'`},
	{"lockf-unlocked", spared, `$PY 'f = open(F, "w+"); lockf(f, LOCK_EX); lockf(f, LOCK_UN); rest()'`},
	{"nginx-access-log", spared, `echo "daemon off; master_process off; pid $OUT.nginx; events {}
		http { access_log $F; client_body_temp_path $T; proxy_temp_path $T; fastcgi_temp_path $T;
		uwsgi_temp_path $T; scgi_temp_path $T; server { listen unix:$OUT.socket; } }" >$OUT.conf
		nginx -e stderr -c $OUT.conf & until test -s $OUT.nginx; do sleep 0.02; done; echo $! >$OUT`},
	{"vim-shows-value", spared, `echo v >$F; sleep 1000 | $TERMINAL 'exec vim --clean -c "call writefile([getpid()], \$OUT)" $F'`},

	// Listening.
	{"select-to-read", terminated, `$PY 'f = open(F, "w+"); select.select([f], [], [f], 0); rest()'`},
	{"poll-for-notices", spared, `$PY 'f = open(F, "w+"); p = select.poll(); p.register(f, select.POLLIN | select.POLLPRI); p.poll(0); rest()'`},
	{"notice-alias", spared, `$PY 'f = open(F + "@ex,create,notice"); rest()'`},

	// Shells.
	{"bash-ic", terminated, `setsid flock $F bash --norc -ic "$LOOP"`},
	{"bash-ic-on-terminal", terminated, `sleep 1000 | $TERMINAL 'flock $F bash --norc -ic "$LOOP"'`},
	{"bash-i-without-terminal", terminated, `echo "exec 9<>$F; $LOOP" | setsid bash --norc -i`},
	{"bash-on-terminal", spared, `{ echo 'exec 9<>$F; echo $$ >$OUT'; sleep 1000; } | $TERMINAL 'exec bash --norc'`},
	{"busybox-on-terminal", spared, `{ echo 'exec 9<>$F; echo $$ >$OUT'; sleep 1000; } | $TERMINAL 'exec busybox sh'`},
	{"zsh-on-terminal", spared, `{ echo 'exec 9<>$F; echo $$ >$OUT'; sleep 1000; } | $TERMINAL 'exec zsh -f'`},

	// Services.
	{"service-with-descriptor", terminated, `bash -c 'exec 9<>$F; (p=$BASHPID; setsid $DETACH $p &); exec sleep 1000'`},
	{"service-without-descriptor", spared, `bash -c 'exec 9<>$F; (p=$BASHPID; setsid $DETACH $p 9>&- &); exec sleep 1000'`},
}

var helperScripts = map[string]string{
	"rest":     `trap "" TERM; echo $$ >$OUT; exec sleep 1000`,
	"detach":   `while test -e /proc/$1; do sleep 0.02; done; exec $REST`,
	"terminal": `SHELL=/bin/sh TERM=vt100 exec script --quiet --command "$1" /dev/null`,
	"helpers.py": `import contextlib, os, select, signal, sys, time
from fcntl import LOCK_EX, LOCK_UN, flock, lockf
F = os.environ["F"]
def announce():
    with open(os.environ["OUT"], "w") as out: print(os.getpid(), file=out)
def rest():
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    announce()
    time.sleep(1000)
def detach():
    parent = os.getpid()
    if os.fork(): os._exit(0)
    while os.getppid() == parent: time.sleep(0.02)
def write_slowly():
    announce()
    with contextlib.suppress(OSError):
        while True:
            with open(F, "w") as f: f.write("v"); time.sleep(0.2)
    time.sleep(1000)
exec(sys.argv[1])`,
}

const helperVariables = `export HOME=$T T REST="sh $T/rest" DETACH="sh $T/detach" TERMINAL="sh $T/terminal"
export PY="python3 -SIB $T/helpers.py" LOOP='echo $$ >$OUT; while :; do sleep 1; done'`

func TestOrdinaryProgramsEndAsTheRulesSay(t *testing.T) {
	fixture.NeedPrograms(t, "busybox", "dash", "ksh", "nginx", "python3", "script", "setfattr", "vim", "zsh")
	for name, cause := range map[string]func(*harness.Daemon, *harness.Shell){
		"revoked": func(_ *harness.Daemon, sh *harness.Shell) {
			// Unlike rm(1), lockfs revoke follows a lock whose listed name changes to that of its heir.
			sh.MustRun(`(cd $M/.lockfs/held; find . -type f -printf "$M/%h\n") | sort -u >$T/held # python-buffers comes and goes
				xargs -a $T/held -n 1 -P 0 $BIN revoke --all &>$T/revoked &`)
		},
		"daemon stops":  func(d *harness.Daemon, _ *harness.Shell) { d.Terminate() },
		"daemon killed": func(d *harness.Daemon, _ *harness.Shell) { d.Signal(syscall.SIGKILL) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			loser, other := startTwoHosts(t)
			sh, next := loser.Shell(t), other.Shell(t)
			pids := startOrdinaryPrograms(t, loser, sh)

			// A lock on a program's directory has to wait for all locks below it.
			cause(loser, sh)
			for _, p := range ordinaryPrograms {
				next.MustRun(fmt.Sprintf(`flock $M/%s/.lock sh -c 'cat /proc/%s/status >$T/%[1]s.status' &>/dev/null &`, p.name, pids[p.name]))
			}
			next.MustRun(`wait`)
			for _, p := range ordinaryPrograms {
				status, err := os.ReadFile(filepath.Join(other.Dir, p.name+".status"))
				fixture.Must(t, err) // the successor has not run
				if p.want == terminated && isRunning(string(status)) {
					t.Errorf("%s still ran when its successor started: %s", p.name, p.command)
				}
				if p.want == spared && !isRunning(readStatus(pids[p.name])) {
					t.Errorf("%s was terminated: %s", p.name, p.command)
				}
			}
		})
	}
}

// startOrdinaryPrograms starts the programs, waits until each has a lock, and returns their PIDs.
func startOrdinaryPrograms(t *testing.T, d *harness.Daemon, sh *harness.Shell) map[string]string {
	for name, text := range helperScripts {
		fixture.Must(t, os.WriteFile(filepath.Join(d.Dir, name), []byte(text), 0o600))
	}
	sh.MustRun(helperVariables)
	for _, p := range ordinaryPrograms {
		fixture.Must(t, os.WriteFile(filepath.Join(d.Dir, p.name+".sh"), []byte(p.command), 0o600))
		sh.MustRun(fmt.Sprintf(`export DIR=$M/%s F=$M/%[1]s/f OUT=$T/%[1]s.pid; mkdir $DIR
			bash $T/%[1]s.sh &>$T/%[1]s.log </dev/null & disown`, p.name))
	}
	pids := map[string]string{}
	for _, p := range ordinaryPrograms {
		harness.WaitUntil(t, hangTimeout, p.name+" has a lock", func() (string, bool) {
			result := sh.Run(fmt.Sprintf(`grep . $T/%s.pid && find $M/.lockfs/held/%[1]s -type f | grep -q . || ! cat $T/%[1]s.log`, p.name))
			pids[p.name] = strings.TrimSpace(result.Out)
			return result.Out, result.Code == 0
		})
		if !isRunning(readStatus(pids[p.name])) {
			t.Fatalf("%s has exited by itself", p.name)
		}
	}
	return pids
}

// isRunning interprets a process's status file from /proc. A killed process may still be closing its
// files, but has given up its memory.
func isRunning(status string) bool { return strings.Contains(status, "VmSize") }

// readStatus returns the status file of a process, or nothing if it is gone.
func readStatus(pid string) string {
	status, _ := os.ReadFile("/proc/" + pid + "/status")
	return string(status)
}
