package apps

import (
	"context"
	"fmt"
	"log"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/released"
)

// releasedLanguages returns the Python and Node.js clients of releases 0.8 and 0.9, with the packages
// of those releases.
func releasedLanguages(t *testing.T) (all []language) {
	t.Helper()
	needPrograms(t, "python3", "node")
	for _, release := range []released.Version{released.V08, released.V09} {
		dir := release.Checkout(t, "fs/python", "fs/node", "tests/e2e/apps")
		all = append(all,
			language{"python-" + release.Name, fmt.Sprintf("env PYTHONPATH=%s/fs/python python3 -B %[1]s/tests/e2e/apps/python/client.py sync", dir)},
			language{"node-" + release.Name, "node " + dir + "/tests/e2e/apps/node/client.mjs"})
	}
	return all
}

func TestReleasedPackagesUseADirectoryWithEmptyFiles(t *testing.T) {
	t.Parallel()
	shell := harness.Start(t, "lock").Shell(t)
	for _, l := range releasedLanguages(t) {
		dir := "$M/" + l.name
		shell.MustRun("mkdir " + dir + "; touch " + dir + "/marker")
		shell.MustRun(l.client + " lock " + dir + " marker 600 / /")
		shell.MustRun("test -e " + dir + "/marker; echo paid >" + dir + "/a")
		shell.MustRun(l.client + " lock " + dir + " a 600 / /")
	}
}

// runGoPathLocks waits for the file START, and then locks each path with client.Lock, or with
// client.LockSlot if it is named "slots". It prints "held", and keeps the locks.
//
// Arguments: START PATH…
func runGoPathLocks(args []string) int {
	ctx := context.Background()
	fmt.Println("ready")
	waitForFile(ctx, args[0])
	for _, path := range args[1:] {
		var err error
		if filepath.Base(path) == "slots" {
			_, err = client.LockSlot(ctx, path, 1)
		} else {
			_, err = client.Lock(ctx, path, client.EX)
		}
		if err != nil {
			log.Fatal(err)
		}
	}
	fmt.Println("held")
	time.Sleep(time.Hour)
	return 0
}

// TestNoticeFollowsTheDaemonsVersion revokes the locks of holders that do not run. If a 0.8 daemon
// were asked for the notice, it would keep each lock for its session TTL.
func TestNoticeFollowsTheDaemonsVersion(t *testing.T) {
	t.Parallel()
	harness.NeedMounts(t)
	v08, v09 := released.V08.BuildProgram(t), released.V09.BuildProgram(t)
	d := harness.Prepare(t, harness.Options{Views: []string{"lock", "posix"}, Program: v09, Args: []string{"--session-ttl", "5m"}})
	d.Start()
	shell := d.Shell(t)

	for _, next := range []struct {
		name, program string
		givesNotice   bool
	}{{"0.8", v08, false}, {"current", "", true}, {"0.9", v09, true}} {
		start := "$T/reloaded-" + next.name
		holders := startClientsOf(t, d, languagesForOldDaemons(t), "lock $M/orders $L 600 "+start+" /never")
		files := []string{"$M/path", "$P/posix-path", "$M/slots/1"}
		for name := range holders.logs {
			files = append(files, "$M/orders/"+name)
		}
		holders.logs["paths"] = filepath.Join(t.TempDir(), "paths")
		writeFile(t, holders.logs["paths"], "")
		holders.pids += shell.MustRun(fmt.Sprintf("$C path-locks %s $M/path $P/posix-path $M/slots >>%s 2>&1 & disown; echo $!", start, holders.logs["paths"]))
		holders.expect("ready")

		d.SetProgram(next.program)
		d.TakeOver()
		shell.MustRun("touch " + start)
		holders.expect("ready", "held")
		pids := strings.TrimSpace(holders.pids)
		shell.MustRun("kill -STOP " + pids)
		for _, file := range files {
			began := time.Now()
			shell.MustRun("$BIN revoke " + file + "; $BIN run -w 30 " + file + " true")
			if waited := time.Since(began); next.givesNotice && waited < time.Second {
				t.Errorf("with the %s daemon, %s was free after %v, want a second's notice", next.name, file, waited)
			}
		}
		shell.MustRun("kill -KILL " + pids)
	}
}

func TestPythonLoadsLocksThatOtherReleasesHavePickled(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3")
	shell := harness.Start(t, "lock").Shell(t)
	// A Locks that has been used has more state, such as a reading of the lease.
	const dump = ` -c 'import lockfs, pickle, sys
locks = lockfs.Locks(sys.argv[1], keep_values=True)
with locks.lock("a") as lock:
    lock.set_value(b"paid")
pickle.dump(locks, sys.stdout.buffer)' $M/kept >$T/pickle`
	const load = ` -c 'import pickle, sys
with pickle.load(sys.stdin.buffer).lock("a") as lock:
    assert lock.value == b"paid"' <$T/pickle`

	for _, release := range []released.Version{released.V08, released.V09} {
		oldPython := "env PYTHONPATH=" + release.Checkout(t, "fs/python") + "/fs/python python3 -B"
		shell.MustRun(oldPython + dump)
		shell.MustRun(python() + load)
		shell.MustRun(python() + dump)
		shell.MustRun(oldPython + load)
	}
}
