package mountuse

import (
	"bufio"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

// hold starts a command that prints "held" and then waits for EOF on standard input. It returns the
// command's PID and a function that makes it exit.
func hold(t *testing.T, name string, args ...string) (pid int, release func()) {
	t.Helper()
	cmd := exec.Command(name, args...)
	in, err := cmd.StdinPipe()
	fixture.Must(t, err)
	out, err := cmd.StdoutPipe()
	fixture.Must(t, err)
	cmd.Stderr = os.Stderr
	fixture.Must(t, cmd.Start())
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil || line != "held\n" {
		t.Fatalf("%s printed %q, %v; want held", name, line, err)
	}
	release = func() { in.Close(); _ = cmd.Wait() }
	t.Cleanup(release)
	return cmd.Process.Pid, release
}

func TestScanProcesses(t *testing.T) {
	openHere := func(dir string) []string {
		return []string{"sh", "-c", `exec 9<"$0"; echo held; read x`, filepath.Join(dir, "f")}
	}
	for _, x := range []struct {
		name string
		args func(dir string) []string
		need string
	}{
		{"open", openHere, ""},
		{"open in another mount namespace", func(dir string) []string {
			return append([]string{"unshare", "-m"}, openHere(dir)...)
		}, "unshare"},
		{"mapped", func(dir string) []string {
			return []string{"python3", "-c", "import mmap,sys\n" +
				"f=open(sys.argv[1],'rb'); m=mmap.mmap(f.fileno(),0,prot=mmap.PROT_READ); f.close()\n" +
				"print('held',flush=True); sys.stdin.read()", filepath.Join(dir, "f")}
		}, "python3"},
	} {
		t.Run(x.name, func(t *testing.T) {
			if _, err := exec.LookPath(x.need); x.need != "" && err != nil {
				t.Skipf("%v", err)
			}
			dir := fixture.MountTmpfs(t, "size=1m")
			fixture.Must(t, os.WriteFile(filepath.Join(dir, "f"), []byte("x"), 0o600))
			m, err := MountOf(dir)
			fixture.Must(t, err)
			mounts := []Mount{m}
			before, err := scanProcesses(mounts, math.MaxInt)
			if err != nil || len(before.PIDs) > 0 {
				t.Fatalf("users before the open = %+v, %v; want none", before, err)
			}
			if before.Hidden > 0 {
				// In some sandboxes, PID 1 is hidden even from root.
				t.Logf("%d processes are hidden from this one", before.Hidden)
			}
			args := x.args(dir)
			pid, release := hold(t, args[0], args[1:]...)
			for _, step := range []string{"mounted", "detached"} {
				use, err := scanProcesses(mounts, math.MaxInt)
				if err != nil || !slices.Equal(use.PIDs, []int{pid}) || use.Hidden > before.Hidden {
					t.Errorf("%s: users = %+v, %v; want PID %d", step, use, err, pid)
				}
				if !strings.HasPrefix(use.String(), fmt.Sprintf("pid %d (", pid)) {
					t.Errorf("Users.String() = %q, want it to name PID %d", use.String(), pid)
				}
				if step == "mounted" {
					fixture.Must(t, unix.Unmount(dir, unix.MNT_DETACH))
				}
			}
			release()
			if use, err := scanProcesses(mounts, math.MaxInt); err != nil || len(use.PIDs) > 0 {
				t.Errorf("users after the release = %+v, %v; want none", use, err)
			}
		})
	}
}

func TestUnknownBootIDProvesNoReboot(t *testing.T) {
	findUsers := func([]Mount) (Users, error) { return Users{PIDs: []int{1}}, nil }
	for _, boots := range [][2]string{{"old", ""}, {"", "new"}, {"", ""}} {
		record := Record{BootID: boots[0], Mounts: []Mount{{Path: "/a", ID: 1}}}
		if canClose, why, _ := CanCloseSessions(record, boots[1], findUsers); canClose {
			t.Errorf("with the boot IDs %q, the session of a mount in use is closed because %s", boots, why)
		}
	}
}

func TestCanCloseSessions(t *testing.T) {
	use := func(u Users, err error) func([]Mount) (Users, error) {
		return func([]Mount) (Users, error) { return u, err }
	}
	two := Record{BootID: "b1", Mounts: []Mount{{Path: "/a", ID: 1}, {Path: "/b", ID: 2}}}
	for _, x := range []struct {
		name      string
		record    Record
		findUsers func([]Mount) (Users, error)
		gone      bool
		why       string
		stay      int
	}{
		{"never mounted", Record{}, use(Users{PIDs: []int{1}}, nil), true, "no mount", 0},
		{"rebooted", Record{BootID: "b0", Mounts: two.Mounts}, use(Users{PIDs: []int{1}}, nil), true, "booted", 0},
		{"nobody", two, use(Users{}, nil), true, "nobody", 0},
		{"somebody", two, use(Users{PIDs: []int{1}}, nil), false, "pid 1 ", 2},
		{"hidden", two, use(Users{Hidden: 3}, nil), false, "3 processes", 2},
		{"unseen", two, use(Users{HasInvisible: true}, nil), false, "does not show", 2},
		{"unknown", two, use(Users{}, errors.New("no /proc")), false, "cannot tell which processes have /b open (no /proc)", 2},
		{"somebody in one", two, func(m []Mount) (Users, error) {
			if m[0].ID == 2 {
				return Users{PIDs: []int{1}}, nil
			}
			return Users{}, nil
		}, false, "/b", 1},
	} {
		gone, why, stay := CanCloseSessions(x.record, "b1", x.findUsers)
		if gone != x.gone || !strings.Contains(why, x.why) || len(stay) != x.stay {
			t.Errorf("%s: CanCloseSessions = %v, %q, %v; want %v, a reason with %q, and %d mounts", x.name, gone, why, stay, x.gone, x.why, x.stay)
		}
	}
}

func TestScanThatGivesUpLetsTheSessionExpire(t *testing.T) {
	hold(t, "sh", "-c", "echo held; read x")
	record := Record{BootID: "boot", Mounts: []Mount{{Path: "/locks", Dev: math.MaxUint64}}}
	canEnd, reason, _ := CanCloseSessions(record, "boot", func(m []Mount) (Users, error) { return scanProcesses(m, 1) })
	if canEnd || !strings.Contains(reason, errTooMany.Error()) {
		t.Errorf("CanCloseSessions = %v, %q; want false, because %v", canEnd, reason, errTooMany)
	}
}
