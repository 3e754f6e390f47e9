package supervise

import (
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lease"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

func TestChildrenAfterTheCommandExits(t *testing.T) {
	t.Parallel()
	const sigterm = unix.SIGTERM
	for _, test := range []struct {
		name     string
		job      Job
		ending   string
		code     int
		survives bool
	}{
		{"success", Job{OnLoss: sigterm}, "exit 0", 0, true},
		{"failure", Job{OnLoss: sigterm}, "exit 3", 3, true},
		{"without the descriptor", Job{OnLoss: sigterm, ClosesFD: true}, "exit 0", 0, true},
		{"SIGPIPE", Job{OnLoss: sigterm}, "kill -PIPE $$", 141, true},
		{"SIGKILL", Job{OnLoss: sigterm}, "kill -KILL $$", 137, false},
		{"SIGTERM", Job{OnLoss: sigterm}, "kill -TERM $$", 143, false},
		{"SIGKILL when losses are ignored", Job{}, "kill -KILL $$", 137, true},
		{"SIGKILL in a joined lock", Job{OnLoss: sigterm, IsJoined: true}, "kill -KILL $$", 137, true},
		{"always terminated", Job{TerminatesChildren: true}, "exit 0", 0, false},
		{"terminated on failure", Job{TerminatesChildrenOnFailure: true}, "exit 3", 3, false},
		{"not terminated on success", Job{TerminatesChildrenOnFailure: true}, "exit 0", 0, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			// The command substitution returns once the worker is ready.
			script := `exec 8>&1; : "$(setsid sh -c 'trap "" TERM; exec >&8; read line <&9; echo survived' &)"; ` + test.ending
			r, _ := startScript(t, setup{Job: test.job}, script)
			r.expectExit(test.code)
			r.expectResult(result{IsStarted: true, LeavesHeirs: test.survives && !test.job.ClosesFD})
			if survives := r.finish() == "survived\n"; survives != test.survives {
				t.Errorf("the child survived = %v, want %v", survives, test.survives)
			}
		})
	}
}

func TestCommandInheritsNoDescriptorButTheLock(t *testing.T) {
	t.Parallel()
	argv := []string{"sh", "-c", "exec ls /proc/self/fd"}
	for name, job := range map[string]Job{
		"by default":           {},
		"not the lock":         {ClosesFD: true},
		"with its output kept": {Capture: &Capture{Limit: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			// The test itself may have inherited descriptors, so compare with a direct child.
			direct := exec.Command(argv[0], argv[1:]...)
			direct.ExtraFiles = []*os.File{os.Stdin}
			if job.ClosesFD {
				direct.ExtraFiles = []*os.File{nil}
			}
			want, err := direct.Output()
			fixture.Must(t, err)

			job.Binary, job.Argv = "/bin/sh", argv
			r := start(t, setup{Job: job})
			if got := r.readToEnd(); got != string(want) {
				t.Errorf("descriptors = %q, want %q", got, want)
			}
			r.expectExit(0)
		})
	}
}

// setsid(1) forks if it leads a process group, and the command's exit code would then be lost.
func TestCommandCanStartASession(t *testing.T) {
	t.Parallel()
	r, _ := startScript(t, setup{}, `exec setsid sh -c "exit 7"`)
	r.expectExit(7)
}

func TestOrphansAreReapedWhileTheCommandRuns(t *testing.T) {
	t.Parallel()
	r, _ := startScript(t, setup{}, `orphan=$(true & echo $!); while [ -d /proc/$orphan ]; do sleep 0.01; done`)
	r.expectExit(0)
}

func TestMissingProgramIsNotStarted(t *testing.T) {
	t.Parallel()
	r := start(t, setup{Job: Job{Binary: "./missing", Argv: []string{"missing"}}})
	r.expectExit(exit.Unavailable)
	r.expectResult(result{IsStarted: false})
	r.expectMessage("missing: cannot be executed: no such file or directory")
}

// This test is not parallel, because a concurrent fork would keep the file open for writing, and
// execve(2) would then fail with ETXTBSY.
func TestScriptWithoutInterpreterLineRunsInTheShell(t *testing.T) {
	script := filepath.Join(t.TempDir(), "script")
	fixture.Must(t, os.WriteFile(script, []byte(`echo "$# $1"`), 0o700))
	r := start(t, setup{Job: Job{Binary: script, Argv: []string{"script", "two words", ""}}})
	r.expect("2 two words")
	r.expectExit(0)
}

func TestReaperGetsTheWholeJob(t *testing.T) {
	// Each job sets one flag, so that swapping two of them is noticed.
	for _, want := range []Job{
		{ClosesFD: true},
		{IsJoined: true},
		{TerminatesChildren: true},
		{TerminatesChildrenOnFailure: true},
		{sharesGroup: true},
		{
			FD: 5, OnLoss: unix.SIGTERM, OnBlocking: unix.SIGUSR1, Grace: DefaultGrace, stdout: 6, stderr: 7,
			maxOutage: time.Hour, reclaimFlags: ^ioc.Flags(0), reclaimInode: 1 << 63,
			lease: lease.Reading{PolledAt: time.Second, Deadline: time.Minute, SessionTTL: 10 * time.Second},
		},
	} {
		want.Binary, want.Argv = "/bin/echo", []string{"echo", "", "two words"}
		got, socket, err := parseReaperArgs(want.reaperArgs(4))
		if err != nil || socket != 4 || !reflect.DeepEqual(got, &want) {
			t.Errorf("parseReaperArgs = %+v, %d, %v; want %+v, 4", got, socket, err, want)
		}
	}
}
