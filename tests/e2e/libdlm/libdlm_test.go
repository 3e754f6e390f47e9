// Package libdlm tests the C library in fs/libdlm, using programs that are compiled against the
// header of the kernel DLM's library from Debian's libdlm-dev.
package libdlm

import (
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m, nil) }

const limit = 3 * time.Minute // timeout for a single command

// TestLibrary builds the library, compiles test programs against Debian's header, and runs them.
func TestLibrary(t *testing.T) {
	probe := exec.Command("cc", "-fsyntax-only", "-include", "sys/types.h", "-include", "libdlm.h", "-xc", "/dev/null")
	if out, err := probe.CombinedOutput(); err != nil {
		t.Skipf("needs gcc and libdlm-dev: %v\n%s", err, out)
	}

	dir := t.TempDir()
	run(t, "make", "-s", "-C", "../../..", "libdlm", "LIBDLM="+dir)
	for _, name := range []string{"calls", "counter", "cache", "hosts"} {
		run(t, "cc", "-Wall", "-Wextra", "-Werror", "-pthread", "-o", filepath.Join(dir, name), "testdata/"+name+".c", "-L"+dir, "-ldlm")
	}
	run(t, "cc", "-Wall", "-Wextra", "-Werror", "-o", filepath.Join(dir, "volume"), "testdata/volume.c", "-L"+dir, "-ldlm_lt")

	t.Run("persistent locks", func(t *testing.T) { t.Parallel(); testPersistentLocks(t, dir) })
	t.Run("volume through outages", func(t *testing.T) { t.Parallel(); testVolumeThroughOutages(t, dir) })
	t.Run("header", func(t *testing.T) { t.Parallel(); testHeader(t) })
	t.Run("calls", func(t *testing.T) { t.Parallel(); testCalls(t, dir) })
	t.Run("three hosts", func(t *testing.T) { t.Parallel(); testThreeHosts(t, dir) })
}

func run(t *testing.T, name string, args ...string) string {
	t.Helper()
	out, err := exec.Command(name, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %v: %v\n%s", name, args, err, out)
	}
	return string(out)
}

// command returns a shell command that runs one of the test programs in dir. The program loads the
// library from the same directory, and uses the mount of the shell's host.
func command(dir, line string) string {
	return "LOCKFS_MOUNT=$M LD_LIBRARY_PATH=" + dir + " " + dir + "/" + line
}

// testHeader checks that our header and Debian's agree on everything that gets compiled into
// programs, and on the prototypes of all functions.
func testHeader(t *testing.T) {
	dir := t.TempDir()
	var shown [2]string
	for i, flags := range [][]string{nil, {"-I../../../fs/libdlm"}} {
		program := filepath.Join(dir, "abi"+strconv.Itoa(i))
		run(t, "cc", append(flags, "-o", program, "testdata/abi.c")...)
		shown[i] = run(t, program)
	}
	if shown[0] != shown[1] {
		t.Errorf("by Debian's header\n%s\nby ours\n%s", shown[0], shown[1])
	}

	sources, err := filepath.Glob("../../../fs/libdlm/*.c")
	if err != nil || len(sources) == 0 {
		t.Fatal("no sources", err)
	}
	run(t, "cc", append([]string{"-std=gnu11", "-D_GNU_SOURCE", "-pthread", "-Wall", "-Werror", "-fsyntax-only"}, sources...)...)
}

// testCalls makes each kind of call on one host.
func testCalls(t *testing.T, dir string) {
	d := harness.Start(t, "lock")
	s := d.Shell(t)
	if r := s.Start(command(dir, "calls")).WaitWithin(limit); r.Code != 0 {
		t.Fatalf("exit code %d: %s", r.Code, r.Out)
	}
	if out := s.MustRun("ls -A $M"); out != "default\n" {
		t.Errorf("it left %q", out)
	}

	// The holder of a revoked lock gets its blocking AST, and an error from the next call.
	holder := s.Start(command(dir, "cache owner 1"))
	other := d.Shell(t)
	other.WaitUntil("ls $M/.lockfs/held/cache/data | grep -q EX")
	other.MustRun("$BIN revoke $M/cache/data")
	if r := holder.WaitWithin(limit); r.Code != 1 || !strings.Contains(r.Out, "Input/output error") {
		t.Errorf("the holder of a revoked lock: exit code %d, %s", r.Code, r.Out)
	}
	r := s.Run("LD_LIBRARY_PATH=" + dir + " LOCKFS_MOUNT=$T " + dir + "/calls")
	if r.Code == 0 || !strings.Contains(r.Out, "No such device") {
		t.Errorf("outside a mount: exit code %d, %s", r.Code, r.Out)
	}
}

// testThreeHosts runs three scenarios across three hosts. First, all hosts increment a counter in a
// value block, and no increment is lost. Next, one host keeps its lock until the others request it.
// Finally, a single program makes calls on all three hosts.
func testThreeHosts(t *testing.T, dir string) {
	c := harness.StartCluster(t, harness.ClusterOptions{
		Args: func(int, string) []string { return []string{"--deadlock-wait", "200ms"} },
	})
	var shells []*harness.Shell
	for _, host := range c.Hosts {
		shells = append(shells, host.Shell(t))
	}
	// Create the files by hand, so that their values persist no matter which host releases the last
	// lock.
	shells[0].MustRun("mkdir $M/lvm_vg0 $M/cache; touch $M/lvm_vg0/VGLK $M/cache/data")
	for _, s := range shells {
		s.WaitUntil("test -e $M/cache/data")
	}
	runAll := func(lines ...string) (outputs []string) {
		t.Helper()
		var pending []*harness.Pending
		for i, line := range lines {
			pending = append(pending, shells[i].Start(command(dir, line)))
		}
		for i, p := range pending {
			r := p.WaitWithin(limit)
			if r.Code != 0 {
				t.Fatalf("host %s: exit code %d: %s", harness.HostName(i), r.Code, r.Out)
			}
			outputs = append(outputs, strings.TrimSpace(r.Out))
		}
		return outputs
	}

	counts := runAll("counter 20", "counter 20", "counter 20")
	if !slices.Contains(counts, "60") {
		t.Errorf("the hosts counted to %v, want 60", counts)
	}
	if got := runAll("cache owner 10", "cache reader", "cache reader"); !slices.Equal(got, []string{"end", "end", "end"}) {
		t.Errorf("the hosts read %v in the end", got)
	}
	line := "hosts"
	for _, s := range shells {
		line += " " + strings.TrimSpace(s.MustRun("echo $M"))
	}
	runAll(line)
}
