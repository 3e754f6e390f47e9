package mount

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/harness"
)

func init() {
	programs["count"] = countProgram
	programs["random-calls"] = randomCallsProgram
}

// TestCounterLosesNoIncrement has several processes increment a counter under EX, with each locking
// method. No increment may be lost.
func TestCounterLosesNoIncrement(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"open", "alias", "convert", "flock"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			d := harness.Start(t, "lock", "posix")
			s := d.Shell(t)
			s.MustRun("echo 0 > $M/a")
			processes, times := 6, harness.Rounds(100)
			s.MustRun(fmt.Sprintf("for i in {1..%d}; do $C count %s %d & done; wait", processes, how, times))
			if out := strings.TrimSpace(s.MustRun("cat $M/a")); out != strconv.Itoa(processes*times) {
				t.Errorf("counted to %s, want %d", out, processes*times)
			}
		})
	}
}

// countProgram increments the number in the file "a" N times. HOW selects the locking method:
// "open", "alias", "convert" or "flock".
//
// Arguments: HOW N
func countProgram(args []string) int {
	lock, posix := os.Getenv("M")+"/a", os.Getenv("P")+"/a"
	n, err := strconv.Atoi(args[1])
	exitOnError(err)
	for range n {
		fd := -1
		switch args[0] {
		case "open":
			fd, err = open(lock, unix.O_RDWR)
		case "alias":
			fd, err = open(lock+"@ex", unix.O_RDWR)
		case "convert":
			fd, err = open(lock+"@nl", unix.O_RDWR)
			if err == nil {
				err = retryInterrupted(func() error { return unix.Flock(fd, unix.LOCK_EX) })
			}
		case "flock":
			fd, err = open(posix, unix.O_RDWR)
			if err == nil {
				err = retryInterrupted(func() error { return unix.Flock(fd, unix.LOCK_EX) })
			}
		}
		exitOnError(err)

		buf := make([]byte, 32)
		got, err := unix.Pread(fd, buf, 0)
		exitOnError(err)
		value, err := strconv.Atoi(strings.TrimSpace(string(buf[:got])))
		exitOnError(err)
		_, err = unix.Pwrite(fd, []byte(fmt.Sprintf("%d\n", value+1)), 0)
		exitOnError(err)
		exitOnError(unix.Close(fd))
	}
	return 0
}

// TestRandomCalls has processes make random calls on a few names, and kills them at random moments.
// Afterwards no lock may be left, and nothing may hang.
func TestRandomCalls(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock", "posix", "dlmfs")
	s := d.Shell(t)
	s.MustRun("mkdir -p $M/d/e; touch $M/{a,b} $M/d/{a,b} $M/d/e/a")

	seed := effort.Seed(t)
	// Without --foreground, timeout(1) kills itself too, and does not wait for the client.
	r := d.RunScript(t, fmt.Sprintf(`end=$((SECONDS+8)); n=0
while test $SECONDS -lt $end; do
	n=$((n+1))
	for p in 1 2 3 4 5 6; do
		timeout --foreground -s KILL 0.$((RANDOM%%8+1)) $C random-calls %d $n $p 2>/dev/null &
	done
	wait
done 2>/dev/null
`, seed), 0)
	if r.Code != 0 {
		t.Fatalf("the script that runs the clients exited with %d: %s", r.Code, r.Out)
	}

	// The dlmfs view keeps a lock on each file until the file is removed. Retry the removal,
	// because a file stays busy until the daemon has handled the killed process's release.
	r = d.RunScript(t, "for i in {1..600}; do { rm -f $D/*/* $D/*/.lock || true; rmdir $D/* || true; } 2>/dev/null; "+
		"grep -qx locks=0 $M/.lockfs/status && exit 0; sleep 0.05; done; cat $M/.lockfs/status; find $M/.lockfs/held $M/.lockfs/waiting; exit 1", 0)
	if r.Code != 0 {
		t.Errorf("locks without a holder are left:\n%s", r.Out)
	}
	s.MustRun("rm -rf $M/a $M/b $M/d && test -z \"$(ls $M)\" && touch $M/a && flock -n $M/a true")
}

// randomCallsProgram makes random system calls on the mounts until it is killed. Most of them fail,
// so it ignores their errors.
//
// Arguments: SEED…
func randomCallsProgram(args []string) int {
	var seed uint64
	for _, a := range args {
		n, err := strconv.ParseUint(a, 10, 64)
		exitOnError(err)
		seed = seed*31 + n
	}

	r := rand.New(rand.NewPCG(seed, 1))
	roots := []string{os.Getenv("M"), os.Getenv("P"), os.Getenv("D")}
	names := []string{"/a", "/b", "/d/a", "/d/b", "/d/e/a", "/d/new", "/d/.lock", "/d/e"}
	modes := []string{"", "", "", "@nl", "@cr", "@cw", "@pr", "@pw", "@ex", "@ex,wait=20ms", "@pr,async"}
	pick := func(list []string) string { return list[r.IntN(len(list))] }
	var fds []int
	buf := make([]byte, 100)

	for {
		name := pick(roots) + pick(names)
		fd := -1
		if len(fds) > 0 {
			fd = fds[r.IntN(len(fds))]
		}
		switch r.IntN(16) {
		case 0, 1, 2, 3:
			flags := []int{unix.O_RDONLY, unix.O_WRONLY, unix.O_RDWR}[r.IntN(3)]
			if r.IntN(3) > 0 {
				flags |= unix.O_NONBLOCK
			}
			if r.IntN(4) == 0 {
				flags |= unix.O_TRUNC
			}
			if fd, err := unix.Open(name+pick(modes), flags, 0); err == nil {
				fds = append(fds, fd)
			}
		case 4, 5:
			if len(fds) > 0 {
				i := r.IntN(len(fds))
				_ = unix.Close(fds[i])
				fds = append(fds[:i], fds[i+1:]...)
			}
		case 6:
			_, _ = unix.Write(fd, buf[:r.IntN(len(buf))])
		case 7:
			_, _ = unix.Pread(fd, buf, 0)
		case 8:
			_ = unix.Flock(fd, []int{unix.LOCK_SH, unix.LOCK_EX, unix.LOCK_UN}[r.IntN(3)]|unix.LOCK_NB)
		case 9:
			if r.IntN(4) == 0 {
				_ = unix.Flock(fd, unix.LOCK_EX)
			}
		case 10:
			lock := unix.Flock_t{Type: []int16{unix.F_RDLCK, unix.F_WRLCK, unix.F_UNLCK}[r.IntN(3)], Start: r.Int64N(10), Len: r.Int64N(10)}
			_ = unix.FcntlFlock(uintptr(fd), []int{unix.F_SETLK, unix.F_OFD_SETLK, unix.F_GETLK}[r.IntN(3)], &lock)
		case 11:
			_ = unix.Mknod(name, unix.S_IFREG|0o644, 0)
		case 12:
			_ = unix.Unlink(name)
		case 13:
			_ = unix.Rename(name, pick(roots)+pick(names))
		case 14:
			_ = unix.Stat(name, new(unix.Stat_t))
			_ = unix.Fsync(fd)
		case 15:
			if dir, err := unix.Open(pick(roots)+"/d", unix.O_RDONLY|unix.O_DIRECTORY, 0); err == nil {
				_, _ = unix.Getdents(dir, make([]byte, 4096))
				_ = unix.Close(dir)
			}
			poll := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN | unix.POLLPRI}}
			_, _ = unix.Poll(poll, 1)
		}
	}
}
