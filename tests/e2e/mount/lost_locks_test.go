package mount

import (
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestLostLocks disconnects a host from the log. Once its lease expires, every use of its locks and
// values fails. After it reconnects, waiting requests are granted, but lost locks stay lost.
func TestLostLocks(t *testing.T) {
	t.Parallel()
	d := harness.StartShort(t, 3*time.Second, "lock", "posix")
	const eagain, enolck = 11, 37
	holder, flocked, plain, waiter, poller := d.Shell(t), d.Shell(t), d.Shell(t), d.Shell(t), d.Shell(t)
	plain.MustRun("echo value > $M/a; echo other > $M/b; touch $M/c; exec 8<$M/b; cat $M/b >/dev/null; sleep 3.1; cat $M/b > /dev/null")
	holder.MustRun("exec 9<>$M/a; echo -n new >&9")
	flocked.MustRun("exec 9<$M/b; flock 9")
	poller.MustRun("exec 9<>$M/c")
	p := poller.Start("$C poll-error 9")
	w := waiter.Start("exec 9<>$M/a")
	w.MustWait(probeTime)

	ctime := plain.MustRun("stat -c %Z - <&8")
	if ctime == "0\n" {
		t.Error("the ctime is 0 during the lease")
	}

	d.DisconnectLog()
	if r := p.Wait(); r.Code != 0 || !strings.Contains(r.Out, "lost") {
		t.Errorf("poll of a lost lock: %d %s", r.Code, r.Out)
	}
	if out := holder.MustExit(1, "cat <&9"); !strings.Contains(out, "Input/output error") {
		t.Errorf("read of a lost descriptor: %s", out)
	}
	if out := holder.MustExit(1, "echo x >&9"); !strings.Contains(out, "Input/output error") {
		t.Errorf("write of a lost descriptor: %s", out)
	}

	holder.MustExit(enolck, "$C flock 9 try")
	holder.MustExit(enolck, "$C flock 9 unlock")
	flocked.MustExit(enolck, "$C flock 9 try")
	plain.MustExit(eagain, "$C flock 8 try") // there is no quorum, but this descriptor has lost no lock
	if out := flocked.MustExit(1, "cat <&9"); !strings.Contains(out, "Input/output error") {
		t.Errorf("read of a descriptor whose flock is lost: %s", out)
	}
	if out := plain.MustExit(1, "dd iflag=nonblock <&8"); !strings.Contains(out, "Input/output error") {
		t.Errorf("read without a lock after the lease: %s", out)
	}
	if out := plain.MustRun("stat -c %Z - <&8"); out != "0\n" { // so that no program trusts a cached copy
		t.Errorf("ctime after the lease: %s", out)
	}
	if out := plain.MustExit(1, "dd iflag=nonblock if=$M/b"); !strings.Contains(out, "Input/output error") {
		t.Errorf("non-blocking read after the lease: %s", out)
	}
	if out := plain.MustExit(1, "touch $M/new"); !strings.Contains(out, "Input/output error") {
		t.Errorf("touch after the lease: %s", out)
	}
	w.MustWait(probeTime)

	d.ReconnectLog()
	if r := w.Wait(); r.Code != 0 { // a waiting request survives the loss of the session
		t.Errorf("the waiter: %d %s", r.Code, r.Out)
	}
	waiter.MustRun("exec 9>&-")
	if out := holder.MustExit(1, "cat <&9"); !strings.Contains(out, "Input/output error") {
		t.Errorf("a lost descriptor came back: %s", out)
	}
	plain.MustRun("cat <&8; touch $M/new; test $(cat $M/b) = other")
	if out := plain.MustRun("stat -c %Z - <&8"); out != ctime {
		t.Errorf("ctime in the next session: %s, before %s", out, ctime)
	}
	flocked.MustRun("flock -u 9 && flock -n 9 && cat <&9 && exec 9<&-")
	if out := plain.MustRun("cat $M/a"); out != "newue\n" {
		t.Errorf("value: %q", out)
	}
}
