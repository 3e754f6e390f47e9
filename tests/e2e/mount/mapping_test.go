package mount

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/harness"
)

func init() {
	programs["read-mapping"] = readMappingProgram
	programs["change-mapping"] = changeMappingProgram
}

// TestSharedMapping checks that a value can be changed through a shared mapping. Older kernels
// refuse such mappings, in which case the value must remain unchanged.
func TestSharedMapping(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock", "posix")
	s := d.Shell(t)
	for _, view := range []string{"$M", "$P"} {
		s.MustRun("echo a value > " + view + "/m")
		want := "A value"
		if harness.HasSharedMappings() {
			s.MustRun("$C change-mapping " + view + "/m")
		} else if out := s.MustExit(1, "$C change-mapping "+view+"/m"); out == "error: no such device\n" {
			want = "a value"
		}
		s.MustRun("test \"$(cat " + view + "/m)\" = '" + want + "'")
	}
}

// storeUnderLocks is a Python program that locks a file and modifies it through memory mappings,
// without calling msync(2). After each unlock or conversion, it prints what a reader sees. Its
// arguments are three paths of the same file: two to map, and one to read.
const storeUnderLocks = `
import fcntl, mmap, os, subprocess, sys
a, b = (os.open(path, os.O_RDWR | os.O_NONBLOCK) for path in sys.argv[1:3])
try: x, y = mmap.mmap(a, 8192), mmap.mmap(b, 8192)
except OSError as e: sys.exit(print(e.strerror, end="") or open(os.environ["T"] + "/pauses", "w").close())
def read(at): return open(sys.argv[3], "rb").read()[at]
for n, release in enumerate([fcntl.LOCK_UN, fcntl.LOCK_SH] * 2):
    fd, page = (a, x) if n < 2 else (b, y)
    fcntl.flock(fd, fcntl.LOCK_EX); page[0] += 1; page[5000] += 1
    if n == 1: subprocess.run(": >$T/pauses; until [ -e $T/goes-on ]; do sleep 0.01; done", shell=True)
    fcntl.flock(fd, release); print(read(0), read(5000), end=" "); fcntl.flock(fd, fcntl.LOCK_UN)
if "@" not in sys.argv[2]:
    fcntl.lockf(a, fcntl.LOCK_EX, 10, 100); fcntl.lockf(b, fcntl.LOCK_EX, 10, 200)
    x[100], y[200] = 7, 8
    fcntl.lockf(a, fcntl.LOCK_SH, 10, 100); fcntl.lockf(b, fcntl.LOCK_UN, 10, 200); print(read(100), read(200), end="")
`

// TestUnlockCommitsStores checks that data written through a memory mapping is committed on unlock.
// This must work even with a reload between the write and the unlock. The test uses two mounts
// because, like two hosts, they have separate page caches.
func TestUnlockCommitsStores(t *testing.T) {
	t.Parallel()
	second := harness.TempDir(t)
	d := harness.Prepare(t, harness.Options{Views: []string{"lock", "posix"}, Args: []string{"posix:" + second}})
	d.Start()
	program := filepath.Join(t.TempDir(), "store.py")
	if err := os.WriteFile(program, []byte(storeUnderLocks), 0o600); err != nil {
		t.Fatal(err)
	}

	const counted = "1 1 2 2 3 3 4 4 "
	for paths, want := range map[string]string{
		"$P/m " + second + "/m $M/m":   counted + "7 8",
		"$M/m@nl $M/m@nl $P/m":         counted,
		"$M/m@nl $M/m@nl,wait=1h $P/m": counted,
	} {
		d.MustRunScript(t, "rm -f $T/pauses $T/goes-on; head -c 8192 /dev/zero >$M/m")
		p := d.Shell(t).Start("python3 " + program + " " + paths)
		d.Shell(t).WaitUntil("test -e $T/pauses")
		if !d.TryTakeOver() {
			t.Fatalf("the reload failed:\n%s", d.Log())
		}
		d.MustRunScript(t, ": >$T/goes-on")
		if !harness.HasSharedMappings() {
			want = "No such device"
		}
		if got := p.Wait().Out; strings.TrimSpace(got) != strings.TrimSpace(want) {
			t.Errorf("%s: got %q, want %q", paths, got, want)
		}
	}
}

// TestMappingIsGoneAfterLease maps a value and disconnects the host. When the lease expires, the
// mapping's pages become unreadable.
func TestMappingIsGoneAfterLease(t *testing.T) {
	t.Parallel()
	d := harness.StartShort(t, 4*time.Second, "lock")
	s := d.Shell(t)
	s.MustRun("echo value > $M/a")
	p := s.Start("$C read-mapping $M/a $T/mapped")
	d.Shell(t).WaitUntil("test -e $T/mapped")
	p.MustWait(probeTime)
	d.DisconnectLog()
	if r := p.Wait(); r.Out != "gone\n" {
		t.Errorf("a mapping after the lease: %d %s", r.Code, r.Out)
	}
}

// readMappingProgram maps the file at PATH into memory, and then creates the file MARK. It keeps
// reading the mapping until a read causes SIGBUS.
//
// Arguments: PATH MARK
func readMappingProgram(args []string) int {
	fd, err := open(args[0], unix.O_RDONLY)
	exitOnError(err)
	m, err := unix.Mmap(fd, 0, 1, unix.PROT_READ, harness.MmapReadFlag())
	exitOnError(err)
	debug.SetPanicOnFault(true)
	isReadable := func() (readable bool) {
		defer func() { _ = recover() }() // from SIGBUS
		return m[0] == 'v'
	}

	if !isReadable() {
		fmt.Println("never readable")
		return 1
	}

	exitOnError(os.WriteFile(args[1], nil, 0o666))
	for end := time.Now().Add(45 * time.Second); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if !isReadable() {
			fmt.Println("gone")
			return 0
		}
	}
	fmt.Println("still readable")
	return 1
}

// changeMappingProgram changes the first byte of a value through a shared mapping.
//
// Arguments: PATH
func changeMappingProgram(args []string) int {
	fd, err := open(args[0], unix.O_RDWR)
	exitOnError(err)
	m, err := unix.Mmap(fd, 0, 4, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	exitOnError(err)
	if m[0] != 'a' {
		fmt.Fprintf(os.Stderr, "the mapping shows %q\n", m[:1])
		return 1
	}
	m[0] = 'A'
	exitOnError(unix.Munmap(m))
	exitOnError(unix.Close(fd))
	return 0
}

// storeInViewLock is a Python program that maps a file in the `lock` view. Three times, it locks
// the file, writes to the mapping, unlocks the file, and prints what a reader sees. If mmap or the
// last repetition fails, it prints the error instead.
const storeInViewLock = `
import fcntl, mmap, os, sys
fd = os.open(sys.argv[1], os.O_RDWR)
try: page = mmap.mmap(fd, 1)
except OSError as e: sys.exit(print(e.strerror, end=""))
def show(): print(open(sys.argv[2], "rb").read()[0], end=" ")
fcntl.lockf(fd, fcntl.LOCK_EX); page[0] = 1; fcntl.lockf(fd, fcntl.LOCK_UN); show()
fcntl.flock(fd, fcntl.LOCK_UN)
other = os.open(sys.argv[1], os.O_RDONLY)
fcntl.flock(other, fcntl.LOCK_EX); page[0] = 2; fcntl.flock(other, fcntl.LOCK_UN); show()
try: fcntl.lockf(fd, fcntl.LOCK_EX); page[0] = 3; fcntl.lockf(fd, fcntl.LOCK_UN); show()
except OSError as e: print(e.strerror, end="")
`

func TestUnlockInTheViewLockCommitsStoresOrFails(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock", "posix")
	want := "1 2 No locks available"
	if !harness.HasSharedMappings() {
		want = "No such device"
	}
	if got := d.Shell(t).MustRun("echo >$M/m; python3 -c '" + storeInViewLock + "' $M/m $P/m"); strings.TrimSpace(got) != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// storeAndLoseLock is a Python program that locks a file, writes to its mapping, and pauses. It then
// prints the result of the unlock, and unmaps the file. Its arguments are the path and the name of
// the locking function. It starts no process, whose close(2) would write the page back.
const storeAndLoseLock = `
import fcntl, mmap, os, sys, time
fd, lock = os.open(sys.argv[1], os.O_RDWR), getattr(fcntl, sys.argv[2])
lock(fd, fcntl.LOCK_EX)
try: page = mmap.mmap(fd, 3); page[:] = b"new"
except OSError as e: page = print(e.strerror, end="")
open(os.environ["T"] + "/pauses", "w").close()
while not os.path.exists(os.environ["T"] + "/goes-on"): time.sleep(0.01)
if page:
    try: lock(fd, fcntl.LOCK_UN); print("unlocked", end="")
    except OSError as e: print(e.strerror, end="")
    page.close()
`

// TestUnlockOfALostLockDiscardsStores checks that no dirty page outlives a lost lock. After the
// unlock, the posix view would accept it, and overwrite the next holder's value.
func TestUnlockOfALostLockDiscardsStores(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock", "posix")
	want := "No locks available"
	if !harness.HasSharedMappings() {
		want = "No such device"
	}
	for _, function := range []string{"flock", "lockf"} {
		s := d.Shell(t)
		s.MustRun("rm -f $T/pauses $T/goes-on; echo old >$M/m")
		p := d.Shell(t).Start("python3 -c '" + storeAndLoseLock + "' $P/m " + function)
		s.WaitUntil("test -e $T/pauses")
		s.MustRun("$BIN revoke $M/m; : >$T/goes-on")
		if got := strings.TrimSpace(p.Wait().Out); got != want {
			t.Errorf("%s: the unlock gives %q, want %q", function, got, want)
		}
		if got := strings.TrimSpace(s.MustRun("cat $M/m")); got != "old" {
			t.Errorf("%s: the value is %q, want old", function, got)
		}
	}
}
