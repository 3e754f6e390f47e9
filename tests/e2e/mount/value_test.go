package mount

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestEachCloseCommits writes from several commands that share a descriptor. Each command commits
// its writes when it closes its copy.
func TestEachCloseCommits(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	a, b := d.Shell(t), d.Shell(t)
	a.MustRun("exec 9<>$M/a; echo one >&9")
	if out := b.MustRun("cat $M/a"); out != "one\n" {
		t.Errorf("after the first echo: %q", out)
	}
	a.MustRun("echo two >&9")
	if out := b.MustRun("cat $M/a"); out != "one\ntwo\n" {
		t.Errorf("after the second echo: %q", out)
	}
	a.MustRun("exec 9>&-")
	a.MustRun("echo three >> $M/a && test $(wc -l < $M/a) = 3 && echo -n short > $M/a && test $(cat $M/a) = short")
}

// TestTruncationCommitsOnClose opens a file with O_TRUNC and writes nothing. The empty value is
// committed by the close, not by the open.
func TestTruncationCommitsOnClose(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	a, b := d.Shell(t), d.Shell(t)
	a.MustRun("echo old > $M/a; exec 9>$M/a")
	if out := b.MustRun("cat $M/a"); out != "old\n" {
		t.Errorf("O_TRUNC alone was committed: %q", out)
	}
	a.MustRun("exec 9>&-; test -z \"$(cat $M/a)\"")
	for range 100 {
		a.MustRun("echo old > $M/a && test -s $M/a && : > $M/a && flock -n $M/a test -z \"$(cat $M/a)\"")
	}
	a.MustRun("echo old > $M/a; : > $M/a; test -z \"$(cat $M/a)\" && test $(stat -c %s $M/a) = 0")
}

// TestTruncate checks that truncate(1) works, but that truncating through a PR alias, or by path
// without a write lock, is refused.
func TestTruncate(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	s := d.Shell(t)
	s.MustRun("echo long value > $M/a")
	if out := s.MustExit(1, "truncate -s 0 $M/a@pr"); !strings.Contains(out, "Permission denied") {
		t.Errorf("truncate says %s", out)
	}
	s.MustRun("$C truncate $M/a 13") // by path: EACCES
	s.MustRun("truncate -s 4 $M/a; test \"$(cat $M/a)\" = long")
	s.MustRun("truncate -s 6 $M/a && test $(stat -c %s $M/a) = 6 && test $(tr -d '\\0' < $M/a) = long")
}

// TestReplacedWhileRead replaces a file while a process is reading it. The process can still read
// all of the old contents.
func TestReplacedWhileRead(t *testing.T) {
	t.Parallel()
	r := harness.Start(t, "lock").RunScript(t, `echo value > $M/a; exec 7<$M/a 8<$M/a; read -r x <&8; echo $x
echo new > $M/b; mv $M/b $M/a; read -r x <&8; echo $?; cat <&7`, 0)
	if r.Out != "value\n1\nvalue\n" {
		t.Errorf("reads of the replaced file = %q, want the old value, EOF, and the old value again", r.Out)
	}
}

// TestReadersSeeWholeValues checks that a read never returns a mix of two values. A writer changes
// the value's size and contents, either continuously or at intervals of more than a second.
func TestReadersSeeWholeValues(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name    string
		pause   string
		sizes   string
		how     string
		seconds string
	}{
		{"small, often", "0", "a b c d", "", "4"},
		{"large, often", "0", "a z y x", "", "4"},
		{"small, now and then", "1.2", "a b c d a", "", "8"},
		{"one descriptor, often", "0", "a b c d", "keep", "4"},
		{"one descriptor, large", "0", "a z y x", "keep", "4"},
		{"one descriptor, now and then", "1.2", "a b c d a", "keep", "8"},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			d := harness.Start(t, "lock")
			readers := []*harness.Shell{d.Shell(t), d.Shell(t)}
			w := d.Shell(t)
			w.MustRun(`put() { n=$(( ($(printf %d "'$1") - 96) * 100 )); head -c $n /dev/zero | tr '\0' $1 > $M/a; }; put a; sleep 1.2`)

			var pending []*harness.Pending
			for _, r := range readers {
				pending = append(pending, r.Start("timeout -s INT "+test.seconds+" $C check-whole-reads $M/a "+test.how))
			}
			w.MustRun("end=$((SECONDS+2)); while test $SECONDS -lt $end; do for c in " + test.sizes + "; do put $c; sleep " + test.pause + "; done; done")
			for _, p := range pending {
				if r := p.Wait(); r.Code != 124 || !strings.Contains(r.Out, "reads") {
					t.Errorf("reader: %d %s", r.Code, r.Out)
				}
			}
		})
	}
}

// TestViewsAgreeImmediately checks that values and names changed in one mount view are immediately
// visible in the other.
func TestViewsAgreeImmediately(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock", "posix")
	s := d.Shell(t)
	s.MustRun("echo v0 > $M/a; sleep 1.2; cat $P/a $M/a >/dev/null; cat $P/a $M/a >/dev/null")
	for range 50 {
		s.MustRun("v=$RANDOM$RANDOM; echo $v > $M/a; test $(cat $P/a) = $v && test $(cat $M/a) = $v && test $(stat -c %s $P/a) = $((${#v}+1))")
		s.MustRun("v=$RANDOM; echo $v > $P/a; test $(cat $P/a) = $v && test $(cat $M/a) = $v")
	}
	s.MustRun("for i in $(seq 50); do test ! -e $P/n$i && touch $M/n$i && test -e $P/n$i && rm $P/n$i || exit; done")
	s.MustRun("ls $P > /dev/null && mkdir $M/dir && test -n \"$(ls $P | grep dir)\" && touch $P/dir/x && ls $M/dir | grep -q x && mv $M/dir $M/dir2 && ls $P/dir2 | grep -q x && test ! -e $P/dir")
	s.MustRun(fmt.Sprintf("$C close-then-try $M/a $P/a %d && $C close-then-try $M/a $M/a@nl %[1]d", harness.Rounds(3000)))
}

// TestReadWithSync checks that a value can be read with O_SYNC, which makes the read linearizable.
func TestReadWithSync(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	s := d.Shell(t)
	s.MustRun("echo one > $M/a; test $(dd if=$M/a iflag=sync 2>/dev/null) = one")
}

// TestFsyncOfOverwrittenValueFails buffers a write under EX in the lock view, and then changes the
// value through the posix view. The fsync of the buffered write must fail with ESTALE.
func TestFsyncOfOverwrittenValueFails(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock", "posix")
	a, b := d.Shell(t), d.Shell(t)
	a.MustRun("echo old > $M/a")
	p := a.Start("$C fsync $M/a $T/go")
	b.MustRun("until test -e $T/go; do sleep 0.01; done; echo moved > $P/a; rm $T/go")
	if r := p.Wait(); r.Code != 116 { // ESTALE
		t.Errorf("fsync: %d %s", r.Code, r.Out)
	}
	if out := b.MustRun("cat $M/a"); out != "moved\n" {
		t.Errorf("value: %q", out)
	}
}

// TestLargeDirectory checks that a directory with 2000 files is listed completely and can be
// removed.
func TestLargeDirectory(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	s := d.Shell(t)
	s.MustRun("mkdir $M/d && cd $M/d && for i in $(seq 2000); do echo > n$i; done && test $(ls | wc -l) = 2000 && cd /")
	s.MustRun("test $(ls $M/d | wc -l) = 2000 && touch $M/d/one-more && test $(ls $M/d | wc -l) = 2001")
	s.MustRun("rm -r $M/d; test ! -e $M/d")
}

// TestAsyncOpen opens a locked file with @ex,async. The open returns immediately, and poll reports
// when the lock is granted.
func TestAsyncOpen(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	a, b := d.Shell(t), d.Shell(t)
	a.MustRun("touch $M/a; exec 9<>$M/a")
	p := b.Start("$C async $M/a@ex,async $T/asked")
	a.WaitUntil("test -e $T/asked")
	a.MustRun("exec 9>&-")
	if r := p.WaitSoon(); r.Code != 0 || !strings.Contains(r.Out, "granted") {
		t.Errorf("async: %d %s", r.Code, r.Out)
	}
}

// TestWaitForRangeLock has one process hold a byte range while two others wait for it. The test
// kills one waiter and then the holder. The remaining waiter must get the range only after the
// holder has died.
func TestWaitForRangeLock(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "posix")
	a, b, c := d.Shell(t), d.Shell(t), d.Shell(t)
	a.MustRun("touch $P/f; coproc H { exec $C fcntl $P/f w 10 10 hold; }; read -u ${H[0]} line; test \"$line\" = held")
	p := b.Start("bash -c 'echo $$ > $T/pid; exec $C fcntl $P/f W 0 0'")
	q := c.Start("$C fcntl $P/f R 0 0")
	p.MustWait(probeTime)
	q.MustWait(time.Millisecond)

	d.Shell(t).MustRun("until test -s $T/pid; do sleep 0.02; done; kill -9 $(cat $T/pid)")
	if r := p.WaitSoon(); r.Code != 137 {
		t.Errorf("killed waiter: %d %s", r.Code, r.Out)
	}
	q.MustWait(probeTime)
	a.MustRun("kill -9 $H_PID; wait $H_PID || true")
	if r := q.WaitSoon(); r.Code != 0 {
		t.Errorf("waiter: %d %s", r.Code, r.Out)
	}
}

// TestWaitForRangeLockSurvivesClose closes a duplicate of a descriptor while a thread waits for a
// byte range of the file. The thread still gets the range, and the next close releases it.
func TestWaitForRangeLockSurvivesClose(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "posix")
	a, b, c := d.Shell(t), d.Shell(t), d.Shell(t)
	a.MustRun("touch $P/f; coproc H { exec $C fcntl $P/f w 10 10 hold; }; read -u ${H[0]} line; test \"$line\" = held")
	p := b.Start("coproc H { exec $C wait-while-closing $P/f; }; read -u ${H[0]} line; test \"$line\" = closed")
	p.MustWait(probeTime)
	a.MustRun("kill -9 $H_PID; wait $H_PID || true")
	if r := p.WaitSoon(); r.Code != 0 {
		t.Errorf("waiter: %d %s", r.Code, r.Out)
	}
	c.MustRun("$C fcntl $P/f w 0 0")
	b.MustRun("kill -9 $H_PID; wait $H_PID || true")
}
