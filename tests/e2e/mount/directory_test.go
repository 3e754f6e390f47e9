package mount

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// probeTime is how long a command must stay pending for a test to consider it blocked.
const probeTime = 300 * time.Millisecond

// TestDirectoryCommands runs common file and directory commands. Creating links or special files is
// refused, and so is removing or renaming .lock.
func TestDirectoryCommands(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	s := d.Shell(t)
	s.MustRun("mkdir $M/db && touch $M/db/orders && ls $M/db")
	s.MustRun("echo v41 > $M/db/orders")
	if out := s.MustRun("cat $M/db/orders"); out != "v41\n" {
		t.Errorf("cat: %q", out)
	}
	if out := s.MustRun("stat -c '%s %a %F' $M/db/orders"); out != "4 644 regular file\n" {
		t.Errorf("stat: %q", out)
	}

	s.MustRun("mv $M/db/orders $M/db/o2 && ls $M/db | grep -qx o2")
	s.MustRun("chmod 600 $M/db/o2 && test $(stat -c %a $M/db/o2) = 600")
	s.MustRun("test -e $M/db/.lock && ! ls -a $M/db | grep -q lock")
	s.MustExit(1, "rmdir $M/db")
	s.MustExit(1, "ln $M/db/o2 $M/x")
	s.MustExit(1, "ln -s a $M/x")
	s.MustExit(1, "mkfifo $M/x")
	s.MustExit(1, "rm $M/db/.lock")
	s.MustExit(1, "mv $M/db/.lock $M/x")
	s.MustRun("rm -r $M/db && test ! -e $M/db")
}
