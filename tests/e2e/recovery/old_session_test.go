package recovery

import (
	"syscall"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestOldSessionKeepsLocksInUse kills and restarts the daemon while a process holds a lock. The
// process may still be working under the lock, so no conflicting request is granted until the old
// session has expired.
func TestOldSessionKeepsLocksInUse(t *testing.T) {
	t.Parallel()
	const ttl = 2 * ttl // a try-lock may take a second, and must finish before the session expires
	d := prepareDaemon(t, "--session-ttl", ttl.String())
	d.Start()
	holder, other := actor.Start(t, d.LockMount), actor.Start(t, d.LockMount)
	holder.MustReturn("ok", "open f rdwr,creat a")
	holder.MustReturn("ok", "write f old")
	holder.MustReturn("ok", "fsync f")
	holder.MustReturn("ok", "open p rdwr,creat "+d.PosixMount+"/p")
	holder.MustReturn("ok", "lock p w 0 10")
	holder.Listen("f")
	holder.Listen("p")
	token := parseNumber(holder.Call("token f"))

	d.Kill()
	killed := time.Now()
	d.Start()
	other.MustReturn("EAGAIN", "open g rdwr,nonblock a")
	other.MustReturn("ok", "open p rdwr "+d.PosixMount+"/p")
	other.MustReturn("EAGAIN", "lock p w 5 1")
	other.StartCall("open g rdwr a")
	other.MustWait()
	other.MustResult("ok")
	kept := time.Since(killed)
	t.Logf("the lock was kept for %v (time to live %v)", kept.Round(time.Millisecond), ttl)
	if kept < ttl*3/4 {
		t.Errorf("the lock of the old session was granted after %v", kept)
	}

	other.MustReturn("ok", "lockw p w 5 1")
	if now := parseNumber(other.Call("token g")); now <= token {
		t.Errorf("token %d after %d", now, token)
	}
	other.MustReturn(`"old"`, "pread g 0 10")
	other.MustReturn("0", "xattr a user.lockfs.valid")
	other.MustReturn("ok", "write g new")
	other.MustReturn("ok", "close g")
	other.MustReturn("1", "xattr a user.lockfs.valid")

	// Every use of the old descriptor fails.
	for _, call := range []string{"pread f 0 10", "pwrite f 0 x", "flock f sh", "token f", "fsync f", "lock f u 0 0"} {
		holder.MustReturn("ENOTCONN", call)
	}
	holder.MustReturn("[err]", "poll f in 5000")
	holder.MustReturn("ENOTCONN", "close f")
	holder.MustReturn(`"new"`, "open f rdonly a", "pread f 0 10")
}

// TestOldSessionEndsWithoutProcesses kills both the daemon and the only process that uses its
// mounts, and restarts the daemon. The old session is closed immediately. The value of the file
// that the process had locked becomes invalid. The values of files whose locks were merely cached
// stay valid.
//
// The test needs mounts that have no copies in other namespaces; see harness.EnterNamespaces.
// Otherwise the daemon could not find all processes that use them.
func TestOldSessionEndsWithoutProcesses(t *testing.T) {
	t.Parallel()
	d := prepareDaemon(t, "--session-ttl", hour, "--log-level", "debug")
	d.Start()
	a := actor.Start(t, d.LockMount)
	a.MustReturn("ok", "open f rdwr,creat a", "write f one", "close f")
	a.MustReturn("ok", "open f rdwr,creat held", "write f two", "fsync f", "write f three")
	d.Kill()
	a.Kill()
	d.Start()
	b := actor.Start(t, d.LockMount)
	b.MustReturn("ok", "open f rdwr held", "open g rdwr a")
	b.MustReturn(`"two"`, "pread f 0 10")
	b.MustReturn(`"one"`, "pread g 0 10")
	b.MustReturn("0", "xattr held user.lockfs.valid")
	b.MustReturn("1", "xattr a user.lockfs.valid")
}

// TestStaleHolderCountsAreIgnoredAfterCrash reloads a daemon while /dev/shm is full, so that the
// new daemon cannot keep its counts of lock holders there. It then kills that daemon while a
// process holds EX. The first daemon's counts are still in /dev/shm, and say that no process holds
// a lock. The restarted daemon must not trust them.
func TestStaleHolderCountsAreIgnoredAfterCrash(t *testing.T) {
	harness.UseOwnSharedMemory(t)
	for _, holderLives := range []bool{true, false} {
		d := prepareDaemon(t, "--session-ttl", hour)
		d.Start()
		harness.FillSharedMemory(t, d.TakeOver)
		holder := actor.Start(t, d.LockMount)
		holder.MustReturn("ok", "open f rdwr,creat a", "write f one", "fsync f")
		if d.Kill(); !holderLives {
			holder.Kill()
		}
		d.Start()
		next := actor.Start(t, d.LockMount)
		if next.MustReturn("ok", "open f rdonly a"); holderLives {
			next.MustReturn("EAGAIN", "flock f sh,nb")
		} else {
			next.MustReturn("ok", "flock f sh")
			next.MustReturn("0", "xattr a user.lockfs.valid")
		}
	}
}

// TestWaitingCallsEndWithTheDaemon kills the daemon while each kind of call is blocked on it. Each
// one returns an error, and so does every later call.
func TestWaitingCallsEndWithTheDaemon(t *testing.T) {
	t.Parallel()
	d := prepareDaemon(t, "--session-ttl", ttl.String())
	d.Start()
	holder := actor.Start(t, d.LockMount)
	holder.MustReturn("ok", "open f rdwr,creat a", "open p rdwr,creat "+d.PosixMount+"/p", "lock p w 0 10", "mkdir "+d.DlmfsMount+"/dom",
		"open d rdwr,creat "+d.DlmfsMount+"/dom/l")

	waits := map[string][]string{
		"open g rdwr a":                          nil,
		"open g rdonly a@cr":                     nil,
		"flock g ex":                             {"open g rdonly a"},
		"lockw g w 0 1":                          {"open g rdwr " + d.PosixMount + "/p"},
		"olockw g w 0 1":                         {"open g rdwr " + d.PosixMount + "/p"},
		"open g rdwr " + d.DlmfsMount + "/dom/l": nil,
		"poll g pri 60000":                       {"open g rdwr,creat b"},
		"read g 100":                             {"open c rdwr,creat c", "open g rdonly c@events"},
	}

	actors := map[string]*actor.Actor{}
	for call, before := range waits {
		a := actor.Start(t, d.LockMount)
		for _, b := range before {
			a.MustReturn("ok", b)
		}
		a.StartCall(call)
		actors[call] = a
	}
	for call, a := range actors {
		if got, waiting := a.IsWaiting(); !waiting {
			t.Errorf("%s does not wait: %s", call, got)
			delete(actors, call)
		}
	}

	d.Kill()
	for call, a := range actors {
		switch got := a.WaitResultWithin(margin); got {
		case "ENOTCONN", "ECONNABORTED", "[err]", "[pri err]":
		default:
			t.Errorf("%s after the daemon was killed = %s, want an error", call, got)
		}
		a.MustReturn("ENOTCONN", "open x rdwr a")
		a.MustReturn("ENOTCONN", "mkdir x")
		a.MustReturn("ENOTCONN", "statfs .")
	}

	d.Start() // mounts over the dead mounts' mount points
	for _, a := range actors {
		a.MustReturn("0", "size a")
	}
}

// TestTerminatedDaemonReleasesLocks stops the daemon with SIGTERM and restarts it. All values are
// valid, and all locks are immediately available.
func TestTerminatedDaemonReleasesLocks(t *testing.T) {
	t.Parallel()
	d := prepareDaemon(t, "--session-ttl", hour)
	d.Start()
	a := actor.Start(t, d.LockMount)
	a.MustReturn("ok", "open f rdwr,creat a", "write f one")
	token := parseNumber(a.Call("token f"))
	a.MustReturn("ok", "close f", "open f rdwr,creat b", "write f two", "close f")

	d.Signal(syscall.SIGTERM)
	if code := d.WaitExit(margin); code != 0 {
		t.Errorf("exit code %d", code)
	}
	d.Start()
	for file, want := range map[string]string{"a": `"one"`, "b": `"two"`} {
		a.MustReturn("1", "xattr "+file+" user.lockfs.valid")
		a.MustReturn("1", "xattr "+file+" user.lockfs.generation")
		a.MustReturn("ok", "open f rdwr "+file)
		a.MustReturn(want, "pread f 0 10")
		if now := parseNumber(a.Call("token f")); now <= token {
			t.Errorf("token %d after %d", now, token)
		}
		a.MustReturn("ok", "close f")
	}
}
