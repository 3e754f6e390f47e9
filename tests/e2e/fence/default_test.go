package fence

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/released"
)

// A program locks $F, or $R in the posix view, and ends up running $W, or Python's rest(). Both write
// the PID to check to $OUT, and then sleep. They ignore SIGTERM, so only SIGKILL by the deadline helps.
const (
	rest       = `trap "" TERM; echo $$ >$OUT; exec sleep 1000`
	pythonRest = `import fcntl, os, select, signal, struct, sys, time
F, R = os.environ["F"], os.environ["R"]
def rest():
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    with open(os.environ["OUT"], "w") as out: print(os.getpid(), file=out)
    time.sleep(1000)
exec(sys.argv[1])`
)

// terminated and spared list the programs by what the default fence does to the process in $OUT.
var terminated = map[string]string{
	"flock":           `flock $F $W`,
	"shared":          `flock -s $F $W`,
	"no-descriptor":   `flock -o $F setsid -w $W`,
	"detached":        `flock $F setsid -f $W`,
	"read-write":      `bash -c 'exec 9<>$F; $W; :'`,
	"write-only":      `bash -c 'exec 9>$F; $W; :'`,
	"flocked":         `bash -c 'exec 9>$F; flock 9; echo $$ >&9; $W; :'`,
	"pid-written":     `bash -c 'exec 9>$F; echo $$ >&9; exec $W'`,
	"append-flocked":  `bash -c 'exec 9>>$F; flock 9; exec $W'`,
	"idle-writer":     `$PY 'f = open(F, "w"); rest()'`,
	"shared-on-plain": `$PY 'f = open(F, "r+"); fcntl.lockf(f, fcntl.LOCK_SH); rest()'`,
	"selected":        `$PY 'f = open(F, "r+"); select.select([f], [], [f], 0); rest()'`,
	"no-terminal":     `echo 'exec 9<>$F; echo $$ >$OUT; while :; do sleep 1; done' | setsid -w bash --norc -i`,
	"alias":           `bash -c 'exec 9<$F@ex; exec $W'`,
	"range":           `$PY 'f = open(R, "w"); fcntl.lockf(f, fcntl.LOCK_EX, 1); rest()'`,
	"ofd":             `$PY 'f = open(R, "w"); fcntl.fcntl(f, 37, struct.pack("hhqqi", fcntl.F_WRLCK, 0, 0, 0, 0)); os.fork() or rest()'`,
	"left-behind":     `$BIN run $F -- sh -c '$W &'; touch $OUT.exited`,
	"no-fork":         `$BIN run -F $F -- $W`,
	"dead-listener":   `$PY 'f = open(F, "r+"); select.select([], [], [f], 0); os.fork() or rest()'; touch $OUT.exited`,
	"job-of-shell":    `echo 'exec 9<>$F; $W & wait; exec sleep 1000' | bash --norc -i`,

	// These also leave a bystander in $OTHER, which has the file open without the lock, and is spared.
	"after-reader": `bash -c 'exec 8<$F; flock $F $W 8<&- & await test -s $OUT; OUT=$OTHER $W &'; touch $OUT.exited`,
	"after-unlock": `bash -c 'exec 9<$F; flock 9; { exec 9<&-; flock $F sh -c "sleep 0.05; $W &"; touch $OUT.exited; } & ` +
		`until ls $M/.lockfs/waiting/after-unlock/*; do sleep 0.02; done; OUT=$OTHER $W & flock -u 9'`,
	"inside-reader": `bash -c 'exec 8<$F; flock $F bash -c "touch $OUT.in; await test -s $OTHER; sleep 0.05; $W &" 8<&- & holder=$!; ` +
		`await test -e $OUT.in; OUT=$OTHER $W & wait $holder'; touch $OUT.exited`,
}

var spared = map[string]string{
	"poller":     `$PY 'f = open(F, "r+"); select.select([], [], [f], 0); rest()'`,
	"package":    `$PY 'import lockfs; l = lockfs.Locks(F + ".d").lock("k"); l.__enter__(); rest()'`,
	"go-package": `$C hold-key $F.d >$OUT`,
	"node-package": `node -e 'import(process.env.NODE_PACKAGE).then(async ({ Locks }) => { await new Locks(process.env.F + ".d").acquire("k"); ` +
		`fs.writeFileSync(process.env.OUT, process.pid + "\n"); setTimeout(() => {}, 1e6) })'`,
	"registered": `$BIN register $F.d/k v -- sh -c 'until grep -qs name=k $F.d/.lock@nl,values; do sleep 0.02; done; exec $W'`,
	"revoker": `$PY 'import glob; f = open(F, "r+"); held = os.path.dirname(F) + "/.lockfs/held/revoker/*"; ` +
		`os.unlink(next(filter(None, iter(lambda: time.sleep(0.02) or glob.glob(held), None)))[0]); rest()'`,
	"output":  `$W >$F`,
	"written": `$PY 'f = open(F, "w"); f.write("v"); f.flush(); rest()'`,
	"thread-output": `$PY 'import subprocess, threading; files = []; t = threading.Thread(target=lambda: files.append(open(F, "w"))); t.start(); t.join(); ` +
		`files[0].write("v"); files[0].flush(); subprocess.run(["true"]); rest()'`,
	"appending":      `bash -c 'exec 9>>$F; exec $W'`,
	"scratch":        `$PY 'os.open(F + ".swp", os.O_RDWR | os.O_CREAT | os.O_EXCL); rest()'`,
	"range-unlocked": `$PY 'f = open(F, "r+"); fcntl.lockf(f, fcntl.LOCK_EX); fcntl.lockf(f, fcntl.LOCK_UN); rest()'`,
	"shared-range":   `$PY 'f = open(R, "w+"); fcntl.lockf(f, fcntl.LOCK_EX, 1); fcntl.lockf(f, fcntl.LOCK_SH, 1); rest()'`,
	"unlocked":       `bash -c 'exec 9<$F; flock 9; flock -u 9; exec $W'`,
	"closed":         `bash -c 'exec 9<>$F; sleep 1000 & exec 9<&-; exec $W'`,
	"older-child":    `bash -c '$W & sleep 0.05; exec 9<>$F; touch $OUT.locked; wait'`,
	"reader":         `flock $F sleep 1000 & until ls $M/.lockfs/held/reader/*; do sleep 0.02; done; $W <$F`,
	"null-mode":      `$W <$F@nl`,
	"ignores-loss":   `$BIN run --on-loss ignore $F -- sh -c '$W &'`,
	"opted-out":      `setfattr -n user.lockfs.fence -v none $F; flock $F $W`,
	"shell":          `{ echo 'exec 9<>$F; echo $$ >$OUT'; exec sleep 1000; } | SHELL=/bin/sh script -qc 'exec bash --norc -i' /dev/null`,
	"waiter": `flock $F setsid -f sleep 1000; bash -c 'exec 9<$F; flock 9; exec sleep 1000' & ` +
		`until ls $M/.lockfs/waiting/waiter/*; do sleep 0.02; done; echo $! >$OUT`,
}

// startPrograms starts the given programs on a host, and waits until all have their locks.
func startPrograms(t *testing.T, d *harness.Daemon, all ...map[string]string) *harness.Shell {
	t.Helper()
	fixture.NeedPrograms(t, "python3", "node")
	python, err := filepath.Abs("../../../fs/python")
	fixture.Must(t, err)
	node, err := filepath.Abs("../../../fs/node/lockfs.js")
	fixture.Must(t, err)
	fixture.Must(t, os.WriteFile(d.Dir+"/rest", []byte(rest), 0o600))
	fixture.Must(t, os.WriteFile(d.Dir+"/rest.py", []byte(pythonRest), 0o600))
	sh := d.Shell(t)
	sh.MustRun(functions + "\n" + `export -f await; export W="sh $T/rest" PY="python3 -SB $T/rest.py" PYTHONPATH=` + python + ` NODE_PACKAGE=` + node)
	for _, programs := range all {
		for name, command := range programs {
			sh.MustRun(fmt.Sprintf(`export F=$M/%s R=$P/%[1]s OUT=$T/%[1]s.pid OTHER=$T/%[1]s-bystander.pid; touch $F; ( %s ) &>$T/%[1]s.log </dev/null & disown`, name, command))
			sh.MustRun(`await test -s $OUT`)
			if strings.Contains(command, "$OTHER") {
				sh.MustRun(`await test -s $OTHER`)
			}
			for _, marker := range []string{"$OUT.exited", "$OUT.locked"} {
				if strings.Contains(command, marker) {
					sh.MustRun(`await test -e ` + marker)
				}
			}
		}
	}
	return sh
}

func mustBeRunning(t *testing.T, sh *harness.Shell, programs map[string]string, want bool) {
	t.Helper()
	for name := range programs {
		// A killed process may still be closing its files, but has given up its memory.
		if got := sh.Run(`grep -qs ^VmSize /proc/$(<$T/`+name+`.pid)/status`).Code == 0; got != want {
			t.Errorf("%s: running = %v, want %v", name, got, want)
		}
	}
}

// bystandersOf names the bystanders that the given programs leave, for mustBeRunning.
func bystandersOf(programs map[string]string) map[string]string {
	bystanders := map[string]string{}
	for name, command := range programs {
		if strings.Contains(command, "$OTHER") {
			bystanders[name+"-bystander"] = command
		}
	}
	return bystanders
}

// takeOver takes the lock of a program, as its next holder.
func takeOver(sh *harness.Shell, name string) {
	if name == "range" || name == "ofd" {
		sh.MustRun(`python3 -SIc 'import fcntl, sys; fcntl.lockf(open(sys.argv[1], "w"), fcntl.LOCK_EX)' $P/` + name)
		return
	}
	sh.MustRun(`flock $M/` + name + ` true`)
}

func startTwoHosts(t *testing.T, ttl string) *harness.Cluster {
	return harness.StartCluster(t, harness.ClusterOptions{
		Hosts: 2, Voters: 1, Network: true, Views: []string{"lock", "posix"},
		Args: func(host int, _ string) []string {
			return []string{"--drain", "100ms", "--session-ttl", []string{"1m", ttl}[host]}
		},
	})
}

func TestDefaultFenceTerminatesHoldersAndNobodyElse(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(*testing.T, *harness.Cluster){
		"partitioned":   func(_ *testing.T, c *harness.Cluster) { c.Network.CutLink(1) },
		"daemon killed": func(_ *testing.T, c *harness.Cluster) { c.Hosts[1].Signal(syscall.SIGKILL) },
		"daemon paused": func(t *testing.T, c *harness.Cluster) { c.Hosts[1].Pause(t) },
		"daemon stops":  func(_ *testing.T, c *harness.Cluster) { c.Hosts[1].Terminate() },
		"revoked": func(t *testing.T, c *harness.Cluster) {
			c.Hosts[1].Shell(t).MustRun(`for name in $(ls $M | grep -v -e waiter -e package); do $BIN revoke $M/$name & done &>/dev/null; wait`)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := startTwoHosts(t, "8s")
			old := startPrograms(t, c.Hosts[1], terminated, spared)

			// Neither a reload nor a new guard terminates anybody, or forgets anything.
			harness.WaitUntil(t, harness.LongTTL, "a reload", func() (string, bool) { return "", c.Hosts[1].TryTakeOver() })
			old.MustRun(`guard=$(fact default-guard-pid); kill -STOP $guard; await eval '! fact default-guard-pid | grep -qx -e $guard -e 0'`)
			mustBeRunning(t, old, terminated, true)

			fault(t, c)
			next := c.Hosts[0].Shell(t)
			for name, command := range terminated {
				takeOver(next, name)
				mustBeRunning(t, old, map[string]string{name: command}, false)
			}
			mustBeRunning(t, old, spared, true)
			mustBeRunning(t, old, bystandersOf(terminated), true)

			old.WaitUntil(`grep -q ' killed mode=EX by=b:[0-9]* comm=flock path=/flock token=.*user.lockfs.fence' $T/data/history`)
			harness.WaitUntil(t, harness.LongTTL, "the log names the opt-out", func() (string, bool) {
				return c.Hosts[1].Log(), strings.Contains(c.Hosts[1].Log(), "user.lockfs.fence=none")
			})
		})
	}
}

func TestOnlyHostTerminatesAHolderOnlyForTheNext(t *testing.T) {
	t.Parallel()
	programs := map[string]string{}
	for _, name := range []string{"no-descriptor", "detached", "range", "after-reader"} {
		programs[name] = terminated[name]
	}
	for name, fault := range map[string]func(*harness.Daemon, *harness.Shell){
		"revoked": func(_ *harness.Daemon, sh *harness.Shell) {
			for name := range programs {
				sh.MustRun(`$BIN revoke $M/` + name)
			}
			sh.MustRun(`$BIN revoke $M/other && $BIN revoke $M/late-opt-out`)
		},
		"restarted": func(d *harness.Daemon, _ *harness.Shell) { d.Terminate(); d.WaitExit(harness.LongTTL); d.Start() },
		"killed":    func(d *harness.Daemon, _ *harness.Shell) { d.Kill(); d.Start() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := harness.Prepare(t, harness.Options{Views: []string{"lock", "posix"}, Args: []string{"--session-ttl", "5s", "--drain", "100ms"}})
			d.Start()
			other := map[string]string{"other": terminated["flock"]}
			optedOut := map[string]string{"late-opt-out": terminated["flock"]}
			sh := startPrograms(t, d, programs, other, optedOut)

			fault(d, sh)
			harness.WaitUntil(t, harness.LongTTL, "a reload", func() (string, bool) { return "", d.TryTakeOver() })
			sh.MustRun(`flock $M/unrelated true; setfattr -n user.lockfs.fence -v none $M/late-opt-out`)
			sh.MustRun(`python3 -SIc 'import fcntl, sys; fcntl.lockf(open(sys.argv[1], "w"), fcntl.LOCK_EX, 1, 1)' $P/range`) // the next byte
			for name, command := range programs {
				mustBeRunning(t, sh, map[string]string{name: command}, true)
				takeOver(sh, name)
				mustBeRunning(t, sh, map[string]string{name: command}, false)
			}
			mustBeRunning(t, sh, other, true)
			sh.MustRun(`: <$M/.lock@ex`)
			mustBeRunning(t, sh, other, false)
			mustBeRunning(t, sh, optedOut, true)
			mustBeRunning(t, sh, bystandersOf(programs), true)
		})
	}
}

// Listings name the heir within four seconds, so strace holds revoke back between its listing and its
// unlink until that has happened.
func TestRevokeFollowsALockToItsHeir(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "strace")
	d, _ := startHost(t, withArgs("--session-ttl", "5s"))
	programs := map[string]string{"detached": terminated["detached"]}
	sh := startPrograms(t, d, programs)
	mustContain(t, sh.MustRun(`strace -f -o /dev/null -e trace=unlinkat -e inject=unlinkat:delay_enter=5s:when=1 $BIN revoke $M/detached`), "took EX")
	takeOver(sh, "detached")
	mustBeRunning(t, sh, programs, false)
}

func TestOnlyHostSparesAReaderAfterTheHolderHasExited(t *testing.T) {
	t.Parallel()
	d, _ := startHost(t, withArgs("--session-ttl", "5s"))
	programs := map[string]string{"after-reader": terminated["after-reader"]}
	sh := startPrograms(t, d, programs)
	d.Kill()
	d.Start("--session-ttl", "5s")
	sh.MustRun(`kill -KILL $(<$OUT); await gone $(<$OUT); flock $F true`)
	mustBeRunning(t, sh, bystandersOf(programs), true)
}

func TestExpiredTTLTerminatesTheHolder(t *testing.T) {
	t.Parallel()
	c := startTwoHosts(t, "1m")
	sh := c.Hosts[1].Shell(t)
	sh.MustRun(`touch $M/a`)
	mustContain(t, sh.MustRun(`bash -c 'exec 9<$M/a@ex,ttl=2s; exec sleep 1000' || echo $?`), "143")
}

func TestReloadsWithTheLastReleaseTerminateNobody(t *testing.T) {
	t.Parallel()
	last := released.Last.BuildProgram(t)
	c := harness.PrepareCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1, Views: []string{"lock", "posix"}})
	for _, d := range c.Hosts {
		d.SetProgram(last)
		d.Start()
	}
	d := c.Hosts[1]
	holder, poller := map[string]string{"flock": `flock $F sh -c 'echo $$ >$OUT; exec sleep 1000'`}, map[string]string{"poller": spared["poller"]}
	sh := startPrograms(t, d, holder, poller)
	for _, program := range []string{"", last, ""} {
		d.SetProgram(program)
		harness.WaitUntil(t, harness.LongTTL, "a reload", func() (string, bool) { return "", d.TryTakeOver() })
		mustBeRunning(t, sh, holder, true)
	}

	sh.MustRun(`$BIN revoke $M/poller; $BIN revoke $M/flock; flock $M/poller flock $M/flock true`)
	mustBeRunning(t, sh, holder, false)
	mustBeRunning(t, sh, poller, true)
}

func TestHolderOfTenThousandLocksIsDeadInTime(t *testing.T) {
	t.Parallel()
	c := startTwoHosts(t, "10s")
	many := map[string]string{"many": `$PY 'import resource; resource.setrlimit(resource.RLIMIT_NOFILE, (10100, 10100)); ` +
		`all = [os.open(F + "@pr", os.O_RDONLY) for _ in range(10000)]; rest()'`}
	old := startPrograms(t, c.Hosts[1], many)

	c.Hosts[1].Pause(t)
	takeOver(c.Hosts[0].Shell(t), "many")
	mustBeRunning(t, old, many, false)
}
