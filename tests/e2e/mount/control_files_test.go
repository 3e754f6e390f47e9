package mount

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestControlFiles uses .lockfs/hosts, snapshot, digest and control from a shell. Of these,
// unprivileged users may read only hosts.
func TestControlFiles(t *testing.T) {
	t.Parallel()
	s := harness.StartHosts(t, 1, neverExpires, "lock")[0].Shell(t)
	s.MustRun("head -c 200000 /dev/urandom > $M/large")
	if out := s.MustRun("ls $M/.lockfs; ls $M/.lockfs/hosts"); out != "control\ndeadlocks\ndigest\nevents\nheld\nhistory\nhosts\njobs\nservices\nsnapshot\nstatus\nwaiting\nhost1\n" {
		t.Errorf("listing: %q", out)
	}
	s.MustRun("grep -qx session=[0-9]* $M/.lockfs/hosts/host1 && ! cat $M/.lockfs/hosts/nobody 2>/dev/null")
	s.MustRun("grep -Eqx digest=[0-9a-f]{64} $M/.lockfs/digest && grep -Eqx index=[0-9]+ $M/.lockfs/status")

	// Some programs, such as busybox's cat(1), copy with sendfile(2) and fall back to read(2) only
	// if that fails.
	s.MustRun("touch $M/a; exec 9<>$M/a")
	for _, file := range []string{"a@token", "a@sequencer", ".lockfs/status", ".lockfs/hosts/host1", ".lockfs/held/a/EX*"} {
		if out := s.MustRun(`python3 -c '
import os, sys
fd = os.open(sys.argv[1], os.O_RDONLY)
try: os.sendfile(1, fd, None, 1 << 24)
except OSError: os.write(1, os.read(fd, 4096))
' $M/` + file + ``); out == "" {
			t.Errorf("sendfile ends before the text of %s", file)
		}
	}
	s.MustRun("exec 9<&-")

	readIndex := func() string { return s.MustRun("grep ^index= $M/.lockfs/status") }
	// The close above adds log entries asynchronously, so retry until the index is stable.
	harness.WaitUntil(t, time.Minute, "three snapshots are of one state", func() (string, bool) {
		index := readIndex()
		s.MustRun("cp $M/.lockfs/snapshot $T/s1 && cat $M/.lockfs/snapshot > $T/s2 && dd if=$M/.lockfs/snapshot of=$T/s3 bs=777 status=none")
		return index, index == readIndex()
	})
	s.MustRun("test $(stat -c %s $T/s1) -gt 200000 && test $(stat -c %s $T/s1) = $(stat -c %s $T/s2) && test $(stat -c %s $T/s1) = $(stat -c %s $T/s3)")
	s.MustRun("timeout 20 head -c 10 $M/.lockfs/snapshot >/dev/null && timeout 20 head -c 10 $M/.lockfs/snapshot >/dev/null && cat $M/.lockfs/snapshot >/dev/null")

	if out := s.MustRun("exec 9<>$M/.lockfs/control; echo leave now >&9; cat <&9; printf remo >&9; echo ve >&9; head -c 5 <&9; cat <&9; exec 9>&-"); out != "ok\nreceived leave now\nok\nreceived remove\n" {
		t.Errorf("control: %q", out)
	}
	s.MustRun("echo x > $M/.lockfs/control && ! echo > $M/.lockfs/control && ! rm $M/.lockfs/control 2>/dev/null && ! touch $M/.lockfs/x 2>/dev/null")
	for _, what := range []string{"cat $M/.lockfs/snapshot", "cat $M/.lockfs/digest", "cat $M/.lockfs/control", "echo x > $M/.lockfs/control"} {
		s.MustExit(1, "setpriv --reuid=65534 --regid=65534 --clear-groups bash -c '"+what+"' 2>/dev/null")
	}
	s.MustRun("setpriv --reuid=65534 --regid=65534 --clear-groups cat $M/.lockfs/hosts/host1 >/dev/null")
}
