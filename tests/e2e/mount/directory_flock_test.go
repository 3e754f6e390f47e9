package mount

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// listingFlags are those of opendir(3). With them, flock(2) is refused only if another descriptor
// keeps the directory blocked.
const listingFlags = unix.O_DIRECTORY | unix.O_NONBLOCK

// tryFlock opens a directory with the given flags, and reports whether flock(2) grants the lock.
func tryFlock(dir string, flags, mode int) bool {
	fd, err := open(dir, flags)
	exitOnError(err)
	defer unix.Close(fd)
	err = unix.Flock(fd, mode|unix.LOCK_NB)
	if !errors.Is(err, unix.EWOULDBLOCK) {
		exitOnError(err)
	}
	return err == nil
}

// flockDirectoryProgram prints the result of tryFlock for its arguments.
func flockDirectoryProgram(args []string) int {
	flags, flagsErr := strconv.Atoi(args[1])
	mode, modeErr := strconv.Atoi(args[2])
	exitOnError(errors.Join(flagsErr, modeErr))
	if tryFlock(args[0], flags, mode) {
		fmt.Println("granted")
	} else {
		fmt.Println("refused")
	}
	return 0
}

// flockDirectoryLoopProgram tries to lock its working directory until the given file exists. It
// fails if it gets the lock.
func flockDirectoryLoopProgram(args []string) int {
	for round := 0; round < 200 || unix.Access(args[0], unix.F_OK) != nil; round++ {
		if tryFlock(".", unix.O_RDONLY, unix.LOCK_EX) {
			fmt.Println("granted in round", round)
			return 1
		}
	}
	return 0
}

// flockDirectory returns the command that runs flockDirectoryProgram.
func flockDirectory(dir string, flags, mode int) string {
	return fmt.Sprintf("$C flock-directory %s %d %d", dir, flags, mode)
}

func mustPrintWord(t *testing.T, s *harness.Shell, command, want string) {
	t.Helper()
	if got := strings.TrimSpace(s.MustRun(command)); got != want {
		t.Errorf("%s printed %q, want %q", command, got, want)
	}
}

func waitForLogLine(t *testing.T, d *harness.Daemon, parts ...string) {
	t.Helper()
	harness.WaitUntil(t, time.Minute, fmt.Sprintf("the log has a line with %q", parts), func() (string, bool) {
		log := d.Log()
		for line := range strings.Lines(log) {
			hasAll := true
			for _, part := range parts {
				hasAll = hasAll && strings.Contains(line, part)
			}
			if hasAll {
				return log, true
			}
		}
		return log, false
	})
}

func TestExclusiveFlockOnADirectoryIsRefused(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock", "posix")
	s := d.Shell(t)
	s.MustRun("mkdir $M/db; echo text >$M/db/a")
	for _, dir := range []string{"$M", "$M/db", "$P/db"} {
		for _, flags := range []int{unix.O_RDONLY, unix.O_DIRECTORY, unix.O_NONBLOCK} {
			mustPrintWord(t, s, flockDirectory(dir, flags, unix.LOCK_EX), "refused")
			s.WaitUntil(flockDirectory(dir, listingFlags, unix.LOCK_EX) + " | grep granted")
		}
		mustPrintWord(t, s, flockDirectory(dir, unix.O_RDONLY, unix.LOCK_SH), "granted")
	}

	t.Log("a shell can open a directory, and lockfs can lock it meanwhile")
	s.MustRun("exec 8<$M/db 9<$M/db; grep text /dev/fd/9/a; $BIN run -n $M/db -- true")
	s.MustExit(1, "flock -n 9")

	t.Log("the directory is blocked until its last descriptor is closed")
	s.MustRun("exec 8<&-")
	mustPrintWord(t, s, flockDirectory("$M/db", listingFlags, unix.LOCK_EX), "refused")
	s.MustRun("exec 9<&-")
	s.WaitUntil(flockDirectory("$M/db", listingFlags, unix.LOCK_EX) + " | grep granted")
}

func TestFlockIsRefusedWhereverADirectoryIs(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock", "posix")
	s := d.Shell(t)

	t.Log("renamed through another mount")
	s.MustRun("mkdir -p $M/a/db $M/b; cd $M/a/db; mv $P/a/db $P/b/new; mkdir $P/a/db")
	mustPrintWord(t, s, flockDirectory(".", unix.O_RDONLY, unix.LOCK_EX), "refused")

	t.Log("below a path longer than PATH_MAX, where getcwd(3) opens the parents")
	mustPrintWord(t, s, "name=$(printf %0255d 0); for _ in $(seq 40); do mkdir $name; cd -P $name 2>&1; done", "")
	mustPrintWord(t, s, flockDirectory(".", unix.O_RDONLY, unix.LOCK_EX), "refused")

	t.Log("a removed directory can still be opened")
	s.MustRun("cd $P/a/db; rmdir $P/a/db; exec 9<. 9<&-; cd /")
	if strings.Contains(d.Log(), "cannot block") {
		t.Errorf("the log has a warning:\n%s", d.Log())
	}
}

func TestOpenDirectoryInABindMountDoesNotKeepTheMountBusy(t *testing.T) {
	t.Parallel()
	fixture.NeedRoot(t)
	d := harness.Start(t, "lock")
	s := d.Shell(t)
	s.MustRun("mkdir $M/db $M/other $T/bound; mount --bind $M $T/bound; exec 9<$T/bound/db")
	s.MustExit(1, "flock -n 9")
	s.WaitUntil("umount $M") // the daemon's inotify events can make it busy for a moment
	s.MustExit(1, "flock -n 9")

	t.Log("without its mount point, the daemon cannot block another directory, and says so")
	s.WaitUntil(flockDirectory("$T/bound/other", unix.O_RDONLY, unix.LOCK_EX) + " | grep granted") // once its clone has expired
	waitForLogLine(t, d, "cannot block flock(2)", "directory=/other")

	s.MustRun("exec 9<&-; umount $T/bound")
	d.WaitExit(time.Minute)
}

// The kernel would grant a waiter's lock as soon as nothing conflicts with it.
func TestWaiterForADirectoryNeverGetsTheLock(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*harness.Daemon){
		"stop":  func(d *harness.Daemon) { d.Terminate(); d.WaitExit(time.Minute) },
		"crash": (*harness.Daemon).Kill,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := harness.Start(t, "lock")
			bystander := d.Shell(t)
			bystander.MustRun("mkdir $M/db; exec 9<$M/db")

			s := d.Shell(t)
			var pids []string
			for range 2 { // the kernel queues the second behind the first
				pid := strings.TrimSpace(s.MustRun("flock 9 9<$M/db & echo $!"))
				waitForLogLine(t, d, "is waiting for flock(2)", "directory=/db", "pid="+pid+" ")
				pids = append(pids, pid)
			}

			t.Log("a reload changes nothing")
			oldHelper := strings.TrimSpace(s.MustRun(`pgrep -fx "flock-blocker $M"`))
			d.TakeOver()
			s.WaitUntil("! grep -q flock-blocker /proc/" + oldHelper + "/cmdline")
			bystander.MustExit(1, "flock -n 9")
			for _, pid := range pids {
				s.WaitUntil("grep -E -- '-> FLOCK +ADVISORY +WRITE " + pid + " ' /proc/locks")
			}

			end(d)
			for _, pid := range pids {
				s.MustExit(128+9, "wait "+pid)
				waitForLogLine(t, d, "killed a process", "directory=/db", "pid="+pid+" ")
			}
			s.WaitUntil(`! pgrep -fx "flock-blocker $M"`)
			bystander.MustRun("exec 9<&-")
		})
	}
}

func TestKilledFlockBlockerIsReplaced(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	s := d.Shell(t)
	s.MustRun("mkdir $M/db; exec 9<$M/db")
	pid, err := strconv.Atoi(strings.TrimSpace(s.MustRun(`pgrep -fx "flock-blocker $M"`)))
	fixture.Must(t, err)
	s.MustRun(fmt.Sprint("kill -KILL ", pid))
	s.WaitUntil(fmt.Sprintf(`new=$(pgrep -fx "flock-blocker $M") && test $new != %d && grep "READ $new " /proc/locks`, pid))
	s.MustExit(1, "flock -n 9")
}

// Opens and closes of the same directories overlap with each other, with renames and with reloads.
func TestFlockOnADirectoryIsRefusedUnderLoad(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock", "posix")
	s := d.Shell(t)
	s.MustRun("mkdir -p $M/a/db $M/c")
	var loops []*harness.Pending
	for range 3 {
		shell := d.Shell(t)
		shell.MustRun("cd $M/a/db")
		loops = append(loops, shell.Start("$C flock-directory-loop $T/done"))
	}
	for range 3 {
		s.MustRun("for _ in $(seq 10); do mv $P/a $P/c/b; mv $P/c/b $P/a; done")
		d.TakeOver()
	}
	s.MustRun("touch $T/done")
	for _, p := range loops {
		if r := p.Wait(); r.Code != 0 {
			t.Errorf("a loop has failed: %+v", r)
		}
	}
}
