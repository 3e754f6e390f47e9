package mount

import (
	"bufio"
	"fmt"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestUnchangedFilesAreCached checks that the kernel caches unchanged files and directories. It
// accesses them repeatedly, and counts the requests that reach the daemon.
func TestUnchangedFilesAreCached(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock", "posix")
	s := d.Shell(t)
	s.MustRun("mkdir $M/d; for i in 1 2 3; do echo value$i > $M/d/f$i; done; sleep 1.2; cat $M/d/f1 $P/d/f1; ls $M/d $P/d")
	const n = 1000
	for _, test := range []struct {
		path, call string
		requests   int // FUSE requests allowed per call
	}{
		{"$M/d/f1", "stat", 0},
		{"$M/d/f1", "cat", 5}, // OPEN, READ, READ at EOF, FLUSH, RELEASE
		{"$M/d", "list", 0},
		{"$M/d", "stat", 0},
		{"$M/d/.lock", "stat", 0},
		{"$P/d", "list", 0},
	} {
		before := d.CountReplies()
		s.MustRun(fmt.Sprintf("$C repeat %s %d %s", test.path, n, test.call))
		if took := d.CountReplies() - before; took > test.requests*n+50 {
			t.Errorf("%s of %s: %d requests for %d times, want at most %d each", test.call, test.path, took, n, test.requests)
		}
	}
}

// TestLongListingNeedsFewRequests checks that ls -l of a large directory needs far fewer FUSE
// requests than there are files, even for files that the kernel has already cached.
func TestLongListingNeedsFewRequests(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	s := d.Shell(t)
	const files = 1000
	s.MustRun(fmt.Sprintf("mkdir $M/d; cd $M/d; seq %d | xargs touch; ls >/dev/null", files))
	for range 2 {
		before := d.CountReplies()
		if out := s.MustRun("ls -l | grep -c ^-rw"); out != fmt.Sprintln(files) {
			t.Errorf("%s files are listed", out)
		}
		if took := d.CountReplies() - before; took > files/4 {
			t.Errorf("ls -l of %d files: %d requests", files, took)
		}
	}
}

func init() { programs["reread"] = rereadProgram }

// TestLockedReadIsFresh commits new values while another process reads the file through a
// descriptor that it opened earlier. When the reader holds a shared flock, it must get the new
// value.
func TestLockedReadIsFresh(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock", "posix")
	s := d.Shell(t)
	s.MustRun("echo v0 > $M/a; sleep 1.1; coproc R { exec $C reread $P/a; }")
	for i := range 5 {
		s.MustRun("sleep 1.1; cat $P/a >/dev/null; echo >&${R[1]}; read -u ${R[0]} v")
		s.MustRun("for n in {1..50}; do echo plain >&${R[1]}; read -u ${R[0]} v; done")
		s.MustRun(fmt.Sprintf("echo value%d > $M/a; echo >&${R[1]}; read -u ${R[0]} v; test $v = value%d", i, i))
	}
}

// rereadProgram opens the file given as its argument, and keeps it open. For each line of input, it
// rereads and prints the value. It reads under a shared flock, unless the line is "plain".
func rereadProgram(args []string) int {
	fd, err := open(args[0], unix.O_RDONLY)
	exitOnError(err)
	buf := make([]byte, 100)
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		if in.Text() != "plain" {
			exitOnError(retryInterrupted(func() error { return unix.Flock(fd, unix.LOCK_SH) }))
		}
		n, err := unix.Pread(fd, buf, 0)
		exitOnError(err)
		fmt.Print(string(buf[:n]))
		if in.Text() != "plain" {
			exitOnError(unix.Flock(fd, unix.LOCK_UN))
		}
	}
	return 0
}
