package mount

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/harness"
)

func init() {
	programs["actor"] = actor.Program
	programs["list-slowly"] = listSlowlyProgram
}

// A takeOverScene is a scenario that must survive a reload. It starts some activity on a daemon's
// mounts, and returns a function that finishes the activity and checks the result. The test reloads
// the daemon in between.
type takeOverScene func(t *testing.T, d *harness.Daemon) (end func())

var takeOverScenes = map[string]takeOverScene{
	"uncommitted writes": func(t *testing.T, d *harness.Daemon) func() {
		a, b := actor.Start(t, d.LockMount), actor.Start(t, d.LockMount)
		a.MustReturn("ok", "open f rdwr,creat written", "write f abc")
		b.MustReturn(`""`, "open g rdonly written", "pread g 0 9")
		return func() {
			a.MustReturn(`"abcde"`, "pwrite f 3 de", "pread f 0 9")
			b.MustReturn(`""`, "pread g 0 9")
			a.MustReturn("ok", "close f")
			b.MustReturn(`"abcde"`, "pread g 0 9")
		}
	},
	"discarded writes": func(t *testing.T, d *harness.Daemon) func() {
		a := actor.Start(t, d.LockMount)
		a.MustReturn("ok", "open f rdwr,creat discarded", "write f old", "fsync f", "pwrite f 0 first")
		a.MustReturn("EFBIG", "pwrite f 1000000000 second")
		a.MustReturn("EFBIG", "dup f copy", "close copy")
		return func() {
			a.MustReturn("EIO", "pwrite f 0 third")
			a.Call("close f")
			a.MustReturn(`"old"`, "open g rdonly discarded", "pread g 0 9")
		}
	},
	"writes under a held lock": func(t *testing.T, d *harness.Daemon) func() {
		a := actor.Start(t, d.LockMount)
		a.MustReturn("ok", "open lock rdonly,creat lent", "flock lock ex", "open stale wronly lent@pw,held", "write stale old")
		a.MustReturn("ok", "flock lock un", "flock lock ex", "open w wronly lent@pw,held", "write w a")
		return func() {
			a.MustReturn("EIO", "close stale")
			a.MustReturn("EBUSY", "reopen second wronly w")
			a.MustReturn(`"ab"`, "write w b", "fsync w", "pread lock 0 9")
			a.MustReturn("EIO", "flock lock un", "write w c")
		}
	},
	"a lock that others wait for": func(t *testing.T, d *harness.Daemon) func() {
		a, b, c := actor.Start(t, d.LockMount), actor.Start(t, d.LockMount), actor.Start(t, d.LockMount)
		a.MustReturn("ok", "open f rdwr,creat locked")
		token := a.Call("token f")
		b.StartCall("open f rdwr locked")
		b.MustWait()
		c.MustReturn("ok", "open f rdonly locked")
		c.StartCall("flock f ex")
		c.MustWait()
		return func() {
			b.MustWait()
			c.MustWait()
			a.MustReturn(token, "token f")
			a.MustReturn("ok", "close f")
			b.MustResult("ok")
			c.MustWait()
			b.MustReturn("ok", "close f")
			c.MustResult("ok")
			a.MustReturn("EAGAIN", "open f rdwr,nonblock locked")
			c.MustReturn("ok", "flock f un")
			a.MustReturn("ok", "open f rdwr,nonblock locked", "close f")
		}
	},
	"conversions that nobody waits for": func(t *testing.T, d *harness.Daemon) func() {
		a, b := actor.Start(t, d.LockMount), actor.Start(t, d.LockMount)
		a.MustReturn("ok", "open f rdwr,creat converted", "close f", "open g rdwr,creat kept", "close g")
		a.MustReturn("ok", "open f rdonly converted@pr", "open g rdonly kept@cr")
		b.MustReturn("ok", "open f rdonly converted@pr", "open g rdonly kept@pr")
		a.MustReturn("PR", "convert f EX")
		a.MustReturn("CR", "convert g PW")
		return func() {
			a.MustReturn("CR", "cancel g")
			a.MustReturn("EINVAL", "cancel g")
			b.MustReturn("ok", "close f")
			a.MustReturn("[pri]", "poll f pri -1")
			a.MustReturn("converted EX", "notice f")
		}
	},
	"byte ranges": func(t *testing.T, d *harness.Daemon) func() {
		a, b, c := actor.Start(t, d.PosixMount), actor.Start(t, d.PosixMount), actor.Start(t, d.PosixMount)
		a.MustReturn("ok", "open f rdwr,creat ranges", "lock f w 0 10", "lock f r 20 10")
		b.MustReturn("ok", "open f rdwr ranges")
		b.StartCall("lockw f w 5 10")
		b.MustWait()
		return func() {
			b.MustWait()
			c.MustReturn("EAGAIN", "open f rdwr ranges", "lock f w 25 1")
			c.MustReturn("ok", "lock f r 25 1")
			a.MustReturn("ok", "lock f u 0 10")
			b.MustResult("ok")
			c.MustReturn("EAGAIN", "lock f w 14 1")
			b.MustReturn("ok", "close f")
			c.MustReturn("ok", "lock f w 14 1")
		}
	},
	"poll": func(t *testing.T, d *harness.Daemon) func() {
		a, b := actor.Start(t, d.LockMount), actor.Start(t, d.LockMount)
		a.MustReturn("ok", "open f rdwr,creat polled", "watch e f pri")
		a.StartCall("epoll e -1")
		a.MustWait()
		return func() {
			a.MustWait()
			b.StartCall("open f rdwr polled")
			a.MustResult("[f:pri]")
			a.MustReturn("blocking EX EX", "notice f")
			a.MustReturn("ok", "close f")
			b.MustResult("ok")
		}
	},
	"events": func(t *testing.T, d *harness.Daemon) func() {
		reader, other := d.Shell(t), d.Shell(t)
		other.MustRun("mkdir $M/watched; touch $M/watched/a")
		reader.MustRun("exec 8<$M/watched/.lock@events")
		other.MustRun("touch $M/watched/before")
		p := reader.Start("grep -m1 after <&8")
		p.MustWait(probeTime)
		lines := d.Shell(t)
		lines.MustRun("exec 8<$M/.lockfs/events")
		other.MustRun("touch $M/watched/unread")
		return func() {
			p.MustWait(probeTime)
			other.MustRun("touch $M/watched/after")
			if r := p.WaitSoon(); r.Code != 0 {
				t.Errorf("no event: exit code %d: %s", r.Code, r.Out)
			}
			lines.MustRun("grep -m1 'created.*/watched/unread' <&8")
		}
	},
	"events that a shell has read ahead": func(t *testing.T, d *harness.Daemon) func() {
		s := d.Shell(t)
		s.MustRun("mkdir $M/ahead; exec 8<$M/ahead@events 7<$M/ahead@events")
		s.MustRun("mkdir $M/ahead/{a,b}; grep -m1 path=/ahead/b <&7; read -r -u 8 first")
		return func() {
			if out := s.MustRun("mkdir $M/ahead/c; read -r -u 8 kind by path rest; echo $path"); out != "path=/ahead/b\n" {
				t.Errorf("event after the reload = %q, want path=/ahead/b", out)
			}
		}
	},
	"inotify": func(t *testing.T, d *harness.Daemon) func() {
		watcher, other := d.Shell(t), d.Shell(t)
		other.MustRun("mkdir $M/observed; touch $M/observed/removed")
		watcher.MustRun("exec 9< <(exec inotifywait -m -e create,delete --format '%e %f' $M/observed 2>&1); until [[ $l = *established* ]]; do read -u9 l || exit; done")
		other.MustRun("touch $P/observed/made; rm $P/observed/removed")
		return func() {
			other.MustRun("mkdir $P/observed/last")
			r := watcher.Start("for i in 1 2 3; do read -u9 l; echo $l; done").WaitSoon()
			if r.Out != "CREATE made\nDELETE removed\nCREATE,ISDIR last\n" {
				t.Errorf("events %q", r.Out)
			}
		}
	},
	"a directory that is being read": func(t *testing.T, d *harness.Daemon) func() {
		s, reader := d.Shell(t), d.Shell(t)
		s.MustRun("mkdir $M/listed; cd $M/listed; touch $(seq -w 200)")
		p := reader.Start("$C list-slowly $M/listed $T/go-on")
		s.WaitUntil("test -e $T/go-on.ready")
		return func() {
			s.MustRun("rm $M/listed/001 $M/listed/199; touch $M/listed/0000; touch $T/go-on")
			if r := p.Wait(); r.Out != "200 names\n" {
				t.Errorf("output of the listing that spans the reloads = %q, want 200 names", r.Out)
			}
		}
	},
	"a removed file": func(t *testing.T, d *harness.Daemon) func() {
		a, b := actor.Start(t, d.PosixMount), actor.Start(t, d.PosixMount)
		a.MustReturn("ok", "open f rdwr,creat removed", "write f value")
		b.MustReturn("ok", "unlink removed")
		return func() {
			a.MustReturn(`"value"`, "pread f 0 9")
			a.MustReturn(`"value"`, "mmap f 5")
			a.MustReturn("ok", "close f")
		}
	},
	"a value that is being read": func(t *testing.T, d *harness.Daemon) func() {
		a, b := actor.Start(t, d.LockMount), actor.Start(t, d.LockMount)
		b.MustReturn("ok", "open f rdwr,creat old", "fill f 0 x 9", "close f")
		a.MustReturn(`"xxx"`, "open f rdonly old", "read f 3")
		b.MustReturn("ok", "open f rdwr,trunc old", "fill f 0 y 8", "close f")
		return func() {
			a.MustReturn(`"xxxxxx"`, "read f 9")
			a.MustReturn(`"yyyyyyyy"`, "pread f 0 99")
		}
	},
	"aliases and control files": func(t *testing.T, d *harness.Daemon) func() {
		s, other := d.Shell(t), d.Shell(t)
		s.MustRun("touch $M/shared; exec 7<$M/shared@pr 8<$M/.lockfs/status 9<>$M/.lockfs/control; echo hello >&9")
		s.MustRun("cd $M/.lockfs/held")
		return func() {
			s.MustRun("grep -q ^host= <&8 && read answer <&9 && test -n \"$answer\" && echo again >&9 && read answer <&9 && test -n \"$answer\"")
			s.MustRun("ls -d shared && ls shared | grep -q ^PR@")
			other.MustRun("exec 7<$M/shared@pr")
			other.MustExit(1, "flock -n $M/shared true")
		}
	},
	"dlmfs": func(t *testing.T, d *harness.Daemon) func() {
		s, other := d.Shell(t), d.Shell(t)
		s.MustRun("mkdir $D/domain; touch $D/domain/lock $D/domain/gone; rm $D/domain/gone; exec 9<$D/domain/lock")
		return func() {
			s.MustRun("test \"$(ls $D/domain)\" = lock")
			other.MustExit(int(unix.ETXTBSY), "$C open $D/domain/lock 2050") // O_RDWR|O_NONBLOCK
			s.MustRun("exec 9<&-; rm $D/domain/lock; rmdir $D/domain")
		}
	},
}

// listSlowlyProgram pauses in the middle of listing a directory. After reading one batch of
// entries, it creates FILE.ready and waits until FILE exists. It then reads the remaining entries.
//
// Arguments: DIRECTORY FILE
func listSlowlyProgram(args []string) int {
	fd, err := unix.Open(args[0], unix.O_RDONLY|unix.O_DIRECTORY, 0)
	exitOnError(err)
	var names []string
	for buf := make([]byte, 1024); ; {
		n, err := unix.Getdents(fd, buf)
		exitOnError(err)
		if n == 0 {
			break
		}
		if _, _, more := unix.ParseDirent(buf[:n], -1, nil); names == nil {
			names = append(names, more...)
			exitOnError(os.WriteFile(args[1]+".ready", nil, 0o600))
			for _, err := os.Stat(args[1]); err != nil; _, err = os.Stat(args[1]) {
				time.Sleep(5 * time.Millisecond)
			}
		} else {
			names = append(names, more...)
		}
	}
	fmt.Println(len(names), "names")
	return 0
}

// TestTakeOver reloads the daemon while programs are using its mounts. It does so twice, because a
// daemon must also be able to hand over the state that it received from its predecessor.
func TestTakeOver(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock", "posix", "dlmfs")
	ends := map[string]func(){}
	for _, name := range slices.Sorted(maps.Keys(takeOverScenes)) {
		ends[name] = takeOverScenes[name](t, d)
	}
	d.TakeOver()
	d.TakeOver()
	for _, name := range slices.Sorted(maps.Keys(ends)) {
		t.Log("after the take-over:", name)
		ends[name]()
	}
}

// TestGrantDuringATakeOver releases a lock while the waiter's mounts are suspended for a reload.
// The new daemon must grant the waiting open(2) call.
//
// The value grows during the wait. Before it replies, the new daemon must therefore access its own
// mount to refresh the file size that the kernel has cached.
func TestGrantDuringATakeOver(t *testing.T) {
	t.Parallel()
	hosts := harness.StartHosts(t, 2, neverExpires, "lock")
	waiter, holder := hosts[0].Shell(t), hosts[1].Shell(t)
	holder.MustRun("exec 9<>$M/a; echo one >&9")
	waiter.WaitUntil("test -s $M/a")
	open := waiter.Start("exec 9>>$M/a; echo three >&9; exec 9>&-; cat $M/a")
	holder.WaitUntil("ls $M/.lockfs/waiting/a | grep -q @host1:")
	holder.MustRun("echo two >&9; touch $M/later")
	// Wait until the invalidations have been sent to the kernel. Use a different file, so that
	// stat(2) does not refresh the size of the one under test.
	hosts[0].Shell(t).WaitUntil("test -e $M/later")

	hosts[0].SuspendMounts()
	holder.MustRun("exec 9>&-; touch $M/released")
	hosts[0].TakeOver()
	if r := open.Wait(); r.Code != 0 || r.Out != "one\ntwo\nthree\n" {
		t.Errorf("the open that waited: %d %q", r.Code, r.Out)
	}
}

// TestEachKindOfWaitEndsDuringATakeOver releases locks on one host while the other host's mounts
// are suspended for a reload. The new daemon must grant each waiting request exactly once.
func TestEachKindOfWaitEndsDuringATakeOver(t *testing.T) {
	t.Parallel()
	hosts := harness.StartHosts(t, 2, neverExpires, "lock")
	kinds := []struct{ file, hold, prepare, wait, release string }{
		{"opened", "flock %s ex", "", "open f rdonly opened@ex", "close f"},
		{"flocked", "flock %s ex", "open f rdonly flocked", "flock f ex", "flock f un"},
		{"converted", "flock %s ex", "open f rdonly converted@nl", "flock f ex", "flock f un"},
		{"persistent", "flock %s ex", "", "open f rdonly persistent@ex,persistent", "flock f un"},
		{"range", "lock %s w 0 1", "open f rdwr range@nl", "lockw f w 0 1", "lock f u 0 1"},
	}

	holder, s := actor.Start(t, hosts[1].LockMount), hosts[1].Shell(t)
	// The new daemon numbers its persistent locks from 1 again. Use up that number first, so that
	// the new daemon cannot happen to overwrite a leftover record.
	actor.Start(t, hosts[0].LockMount).MustReturn("ok", "open f rdwr,creat first", "close f",
		"open f rdonly first@ex,persistent", "flock f un")
	var waiters []*actor.Actor
	for _, k := range kinds {
		s.MustRun("touch $M/" + k.file)
		hosts[0].Shell(t).WaitUntil("test -e $M/" + k.file)
		holder.MustReturn("ok", fmt.Sprintf("open %s rdwr %[1]s@nl", k.file), fmt.Sprintf(k.hold, k.file))
		w := actor.Start(t, hosts[0].LockMount)
		if k.prepare != "" {
			w.MustReturn("ok", k.prepare)
		}
		w.StartCall(k.wait)
		s.WaitUntil("ls $M/.lockfs/waiting/" + k.file + " | grep -q @host1:")
		waiters = append(waiters, w)
	}

	hosts[0].SuspendMounts()
	for _, k := range kinds {
		holder.MustReturn("ok", "close "+k.file)
	}
	s.MustRun("touch $M/released")
	hosts[0].TakeOver()
	for i, k := range kinds {
		waiters[i].MustResult("ok")
		waiters[i].MustReturn("ok", k.release)
		holder.MustReturn("ok", fmt.Sprintf("open %s rdwr %[1]s@nl", k.file), fmt.Sprintf(k.hold, k.file), "close "+k.file)
	}
}
