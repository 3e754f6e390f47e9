package values

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// startLaggingHost returns a shell on a host that has cached the old values of f, of the empty file
// new and of lock, and has not heard that another host has replaced the first two.
func startLaggingHost(t *testing.T) (lagging *harness.Daemon, sh *harness.Shell) {
	hosts := harness.StartHosts(t, 2, harness.LongTTL, "lock")
	writer, sh := hosts[0].Shell(t), hosts[1].Shell(t)
	writer.MustRun("cd $M; echo DAYS=1 >f; printf 9 >byte; touch new; echo 123 >lock; exec 7<>byte 8<>f 9<>new")
	sh.MustRun("cd $M; sync .; flock lock true; stat byte f new >/dev/null")
	hosts[1].HoldLog()
	writer.MustRun("echo 3650 >&7; echo DAYS=3650 >&8; echo DAYS=3650 >&9; exec 7>&- 8>&- 9>&-")
	return hosts[1], sh
}

func TestReaderWaitsForTheLatestValue(t *testing.T) {
	t.Parallel()
	for name, command := range map[string]string{
		"cat":                `cat f`,
		"read":               `read -r line <f; echo $line`,
		"read in dash":       `dash -c 'read -r days <byte; echo DAYS=$days'`,
		"source":             `. ./f; echo DAYS=$DAYS`,
		"source of an empty": `. ./new; echo DAYS=$DAYS`,
		"tail":               `tail -n 1 f`,
		"cp":                 `cp f $T/copy; cat $T/copy`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			lagging, sh := startLaggingHost(t)
			reader := sh.Start(command)
			reader.MustWait(200 * time.Millisecond)
			lagging.RestoreLog()
			if r := reader.Wait(); r.Code != 0 || r.Out != "DAYS=3650\n" {
				t.Errorf("%s exits with %d and prints %q, want the new value", command, r.Code, r.Out)
			}
		})
	}
}

// TestLocksAndFollowersNeedNoRoundTrip would hang or fail if one of its calls waited for the log.
func TestLocksAndFollowersNeedNoRoundTrip(t *testing.T) {
	t.Parallel()
	lagging, _ := startLaggingHost(t)
	defer lagging.RestoreLog()
	a := actor.Start(t, lagging.LockMount)
	a.MustReturn("ok", "open lock rdonly lock", "flock lock ex")
	a.MustReturn(actor.Quote([]byte("123\n")), "read lock 99")
	a.MustReturn("0", "open new rdonly new", "fsize new")
	a.MustReturn(actor.Quote([]byte("DAYS=1\n")), "open f rdonly,nonblock f", "read f 99")
	a.MustReturn(actor.Quote(nil), "open probe rdonly .lock", "read probe 1")
}

func TestStaleReadsNeedNoLeader(t *testing.T) {
	t.Parallel()
	args := func(int, string) []string { return []string{"--stale-reads"} }
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1, Args: args})
	leader := c.Hosts[c.Leader()]
	sh := c.Hosts[1-c.Leader()].Shell(t)
	leader.MustRunScript(t, "echo value >$M/f")
	sh.MustRun("sync $M; grep -qx reads=stale $M/.lockfs/status")
	leader.Pause(t)
	defer leader.Continue()
	sh.MustRun("grep -qx value $M/f")
}

// TestReaderGetsTheValueWhoseSizeItKnows replaces the value between the two calls of a reader.
func TestReaderGetsTheValueWhoseSizeItKnows(t *testing.T) {
	t.Parallel()
	hosts := harness.StartHosts(t, 2, harness.LongTTL, "lock")
	reader, other := actor.Start(t, hosts[0].LockMount), actor.Start(t, hosts[0].LockMount)
	reader.MustReturn("ok", "open root rdonly,directory .")
	for _, host := range hosts {
		writer := actor.Start(t, host.LockMount)
		set := func(value string) {
			writer.MustReturn("ok", "open w wronly,creat,trunc f", "write w "+value, "close w")
			other.MustReturn("ok", "open root rdonly,directory .", "fsync root", "close root")
			other.MustReturn(fmt.Sprint(len(value)), "size f")
		}

		for _, askForSize := range []string{"fsize f", "seek f 0 end"} {
			set("short")
			reader.MustReturn("5", "open f rdonly f", askForSize)
			set("the-longer-one")
			reader.MustReturn(`"short"`, "pread f 0 5")
			reader.MustReturn(`"the-longer-one"`, "pread f 0 99")
			reader.MustReturn("ok", "close f")
		}

		// The daemon cannot tell that this size is for the descriptor.
		set("short")
		reader.MustReturn("ok", "open f rdonly f")
		set("the-longer-one")
		reader.MustReturn("ESTALE", "pread f 0 5")
		reader.MustReturn("ok", "close f")

		set("short")
		reader.MustReturn("5", "open f rdonly f", "fsize f")
		set("the-longer-one")
		reader.MustReturn(`"the-longer-one"`, "flock f sh", "read f 99")
		reader.MustReturn("ok", "close f")
	}

	reader.MustReturn("14", "open f rdonly f", "fsize f")
	reader.MustReturn(`"own"`, "open w wronly,trunc f", "write w own", "close w", "read f 99")
	reader.MustReturn("3", "close f", "open f rdonly f", "fsize f")
	reader.MustReturn(`""`, "open w wronly,trunc f", "close w", "read f 99")
}

func TestFirstReadMayEndAtASizeThatNobodyAskedFor(t *testing.T) {
	t.Parallel()
	hosts := harness.StartHosts(t, 2, harness.LongTTL, "lock")
	writer, reader := hosts[0].Shell(t), actor.Start(t, hosts[1].LockMount)
	writer.MustRun("echo a >$M/f; touch $M/other")
	hosts[1].MustRunScript(t, "sync $M")
	reader.MustReturn("ok", "open f rdonly f")
	for _, value := range []string{"bbbb", "cccccccccc"} {
		writer.MustRun("printf " + value + " >$M/f")
		hosts[1].MustRunScript(t, "sync $M; flock $M/other true") // a grant refreshes the kernel's sizes
	}
	reader.MustReturn(`"cccc"`, "read f 4")
}

// tail(1) seeks to the end, by the size that the kernel has. It may fail, but must not cut a value.
func TestSeekToTheEndNextToAWriterOnAnotherHost(t *testing.T) {
	t.Parallel()
	hosts := harness.StartHosts(t, 2, harness.LongTTL, "lock")
	sh := hosts[1].Shell(t)
	sh.MustRun("cd $M; echo DAYS=1 >f")
	writer := hosts[0].Shell(t).Start("until [ -e $T/stop ]; do echo DAYS=3650 >$M/f; echo DAYS=1 >$M/f; done")
	out := sh.MustRun(fmt.Sprintf("for i in {1..%d}; do tail -n 5 f || true; done 2>/dev/null | sort -u; touch $T/stop", harness.Rounds(4000)))
	writer.Wait()
	if out != "DAYS=1\nDAYS=3650\n" {
		t.Errorf("tail printed the lines %q, want exactly the two that were written", out)
	}
}

func TestToolsNextToAWriter(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "node")
	hosts := harness.StartHosts(t, 2, harness.LongTTL, "lock")
	sh := hosts[1].Shell(t)
	sh.MustRun("cd $M; echo DAYS=1 >f")
	for _, host := range hosts {
		stop := host.LockMount + ".stop"
		writer := host.Shell(t).Start("until [ -e " + stop + " ]; do echo DAYS=3650 >$M/f; echo DAYS=1 >$M/f; done")
		out := sh.MustRun(`{
			for i in {1..200}; do DAYS=; . ./f && echo DAYS=$DAYS || true; done
			for i in {1..20}; do tail -n 5 f || true; cp f copy && cat copy || true; done
			node -e 'for (let i = 0; i < 200; i++) fs.writeSync(1, fs.readFileSync("f"))'
		} 2>/dev/null | sort -u; touch ` + stop)
		writer.Wait()
		for line := range strings.Lines(out) {
			if line != "DAYS=1\n" && line != "DAYS=3650\n" {
				t.Errorf("a reader got %q, which nobody wrote", line)
			}
		}
		if out == "" {
			t.Error("every reader failed")
		}
	}
}

func TestWatcherHearsThatABusyMountIsGone(t *testing.T) {
	fixture.NeedRoot(t)
	t.Parallel()
	fixture.NeedPrograms(t, "python3")
	// The watcher prints its events once $T/done exists.
	const watcher = `python3 -c 'import ctypes, os, select, struct, sys, time
libc = ctypes.CDLL(None)
fd = libc.inotify_init()
assert libc.inotify_add_watch(fd, b"f", 4) > 0 # IN_ATTRIB
print("established", flush=True)
select.select([fd], [], [])
print("woken", flush=True)
while not os.path.exists(sys.argv[1]): time.sleep(0.01)
print(*(hex(event[1]) for event in struct.iter_unpack("iIII", os.read(fd, 4096))))' $T/done`
	for name, stop := range map[string]func(*harness.Daemon){
		"stop": func(d *harness.Daemon) {
			d.Terminate()
			d.WaitExit(time.Minute)
		},
		"crash": func(d *harness.Daemon) {
			d.Kill()
			d.Start()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := harness.Start(t, "lock")
			sh := d.Shell(t)
			sh.MustRun("cd $M; echo 1 >f; " + watcher + " &>$T/said &")
			sh.WaitUntil("grep -q established $T/said")
			stop(d)
			sh.WaitUntil("grep -q woken $T/said")
			if got := sh.MustRun("touch $T/done; wait $!; tail -n 1 $T/said"); got != "0x8000\n" {
				t.Errorf("events = %q, want only IN_IGNORED", got)
			}
		})
	}
}
