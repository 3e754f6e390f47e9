package process

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestHostRefusesAHolderThatItCannotStop(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "python3", "setpriv")
	views := []string{"lock", "posix"}
	t.Run("other PID namespace", func(t *testing.T) {
		d, shell := startInNamespaces(t, views)
		checkRefusals(t, d, shell(), "--pid host")
	})
	t.Run("without CAP_SYS_PTRACE", func(t *testing.T) {
		d := harness.Prepare(t, harness.Options{Views: views, CommandPrefix: []string{"setpriv", "--bounding-set=-sys_ptrace"}})
		d.Start()
		s := d.Shell(t)
		checkRefusals(t, d, s, "CAP_SYS_PTRACE")
		s.MustRun(`setpriv --bounding-set=-sys_ptrace flock $M/a true`) // as a process in the daemon's container
	})
}

func checkRefusals(t *testing.T, d *harness.Daemon, s *harness.Shell, remedy string) {
	const lockRange = `python3 -SIc 'import fcntl, sys; fcntl.lockf(open(sys.argv[1], "w"), fcntl.LOCK_EX)' `
	s.MustRun(`exec unshare --mount-proc bash --norc --noprofile`) // the commands need a /proc that shows them
	s.MustRun(`echo v >$M/a; mkdir $M/free; setfattr -n user.lockfs.fence -v none $M/free`)

	const errno = "No locks available"
	for command, want := range map[string]string{
		`flock $M/a true`:                     errno,
		`flock $P/a true`:                     errno,
		`true <>$M/a`:                         errno,
		`true <$M/a@ex`:                       errno,
		`true <$M/new@pw,create`:              errno,
		`exec 9<$M/a; $BIN run -s 9; flock 9`: errno,
		lockRange + `$P/a`:                    errno,
		`$BIN run -F $M/a true`:               remedy,
		`$BIN run 9 9<$M/a`:                   remedy,
		`$BIN convert 9 ex 9<$M/a@pr`:         remedy,
	} {
		if r := s.Run(`( ` + command + ` ) 2>&1`); r.Code == 0 || !strings.Contains(r.Out, want) {
			t.Errorf("%s: exit code %d and %q, want a failure with %q", command, r.Code, r.Out, want)
		}
	}
	s.MustRun(`test ! -e $M/new`)
	harness.WaitUntil(t, harness.LongTTL, "the log has the remedy", func() (string, bool) {
		_, refusal, _ := strings.Cut(d.Log(), "lock refused")
		return d.Log(), strings.Contains(refusal, remedy)
	})

	for _, command := range []string{
		`echo w >$M/a`, `echo x >>$M/a`, `echo v >$M/b@ex,create`, `sed -i s/w/y/ $M/a`, `flock -s $M/a true`, `true <$M/a@ex,notice`,
		`$BIN run $M/a true`, `$BIN run $P/a true`, `$BIN run --fcntl $M/a true`, `$BIN run --fcntl $P/a true`,
		`flock $M/free/a true`, `true <$M/free/b@ex,create`, lockRange + `$P/free/a`,
		`flock -s $M/a grep -q ^default-fence-gap= $M/.lockfs/status`,
	} {
		s.MustRun(command)
	}
}
