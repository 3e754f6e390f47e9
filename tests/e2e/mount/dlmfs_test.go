package mount

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestDlmfsProgram runs a libo2dlm program that was written for the kernel's dlmfs.
func TestDlmfsProgram(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	program, preload := filepath.Join(dir, "o2dlm"), filepath.Join(dir, "preload.so")
	if out, err := exec.Command("cc", "-o", program, "../dlmfs/o2dlm.c", "-lo2dlm", "-lcom_err").CombinedOutput(); err != nil {
		t.Skipf("needs a C compiler and libo2dlm (ocfs2-tools-dev): %v\n%s", err, out)
	}
	if out, err := exec.Command("cc", "-shared", "-fPIC", "-o", preload, "../dlmfs/preload.c", "-ldl").CombinedOutput(); err != nil {
		t.Fatalf("compiling preload.c: %v\n%s", err, out)
	}
	d := harness.Start(t, "dlmfs")
	r := d.RunScript(t, "LD_PRELOAD="+preload+" "+program+" $D/", 0)
	if r.Code != 0 {
		t.Errorf("exit code %d: %s", r.Code, r.Out)
	}
}

// TestDlmfsContract exercises the dlmfs interface directly: domains, lock modes selected by open
// flags, 64-byte values, and ETXTBSY for a busy lock.
func TestDlmfsContract(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "dlmfs", "lock")
	a, b := d.Shell(t), d.Shell(t)
	const etxtbsy, nonblock = 26, 0o4000
	a.MustExit(1, "touch $D/file")
	a.MustRun("mkdir $D/dom; touch $D/dom/a")
	a.MustExit(1, "mkdir $D/dom/sub")
	a.MustExit(1, "touch $D/dom/12345678901234567890123456789012")
	a.MustExit(1, "touch '$D/dom/$x'")
	a.MustRun("test $(stat -c %s $D/dom/a) = 64")

	a.MustRun("exec 9<>$D/dom/a") // EX
	b.MustExit(etxtbsy, "$C open $D/dom/a 04000")
	b.MustExit(etxtbsy, "$C open $D/dom/a 04002")
	a.MustRun("exec 9>&-; exec 9<$D/dom/a") // PR
	b.MustRun("$C open $D/dom/a 04000")
	b.MustExit(etxtbsy, "$C open $D/dom/a 04002")
	a.MustRun("exec 9<&-")

	a.MustRun("printf value > $D/dom/a")
	a.MustRun("test $(cat $D/dom/a | wc -c) = 64 && test \"$(tr -d '\\0' < $D/dom/a)\" = value")
	if out := a.MustRun("cat $M/dom/a | tr -d '\\0'"); out != "value" {
		t.Errorf("view lock reads %q", out)
	}
	if out := a.MustExit(1, "head -c 100 /dev/zero | tr '\\0' x | dd of=$D/dom/a bs=100"); !strings.Contains(out, "No space left") {
		t.Errorf("dd says %s", out)
	}
	a.MustRun("test $(tr -d '\\0' < $D/dom/a | wc -c) = 64") // the part that fit was written
	if out := b.MustExit(1, "exec 8<$D/dom/a; rm $D/dom/a"); !strings.Contains(out, "busy") {
		t.Errorf("rm says %s", out)
	}
	b.MustRun("exec 8<&-; rm $D/dom/a; rmdir $D/dom")
}

// TestDlmfsKeepsNoNameOutsideDomains checks that the `dlmfs` view leaves no NL lock on a file that
// it creates in a nested directory. The view uses such locks to keep other hosts from deleting its
// lock files. But lock files exist only directly inside a domain, which is a top-level directory.
func TestDlmfsKeepsNoNameOutsideDomains(t *testing.T) {
	t.Parallel()
	s := harness.Start(t, "dlmfs", "lock").Shell(t)
	s.MustRun("mkdir -p $M/dom/sub; touch $D/dom/sub/a")
	s.WaitUntil("! ls $M/.lockfs/held/dom/sub/a | grep NL")
}

// TestDlmfsInvalidValueIsEmpty kills the holder of an EX lock. The value then reads as empty until
// a new one is written.
func TestDlmfsInvalidValueIsEmpty(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "dlmfs")
	a := d.Shell(t)
	a.MustRun("mkdir $D/dom; printf value > $D/dom/a")
	a.MustRun("bash -c 'exec 9<>$D/dom/a; kill -9 $$'; test $? = 137; test $(cat $D/dom/a | wc -c) = 0" /* wc alone takes the size from stat */)
	a.MustRun("printf again > $D/dom/a; test $(cat $D/dom/a | wc -c) = 64")
}
