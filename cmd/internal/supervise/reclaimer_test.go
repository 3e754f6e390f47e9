package supervise

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/lockd/boottime"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

func TestCommandIsNotStartedAfterTheDeadline(t *testing.T) {
	t.Parallel()
	job := Job{Binary: "/bin/sh", Argv: []string{"sh", "-c", "echo started"}, OnLoss: unix.SIGTERM}
	r := start(t, setup{Job: job, OutageEnd: boottime.Now()})
	r.expectExit(exit.Lost)
	r.expectResult(result{IsStarted: false})
	r.expectMessage("sh was not started")
	r.expectNoSurvivors()
}

// The command stops the supervisor, and no daemon reports anything. The reaper's own countdown is
// all that can end the command.
func TestReaperAloneEnforcesTheDeadline(t *testing.T) {
	t.Parallel()
	const script = `read _ _ _ supervisor _ </proc/$PPID/stat; kill -STOP $supervisor; echo ready; read line; echo survived`
	job := Job{Binary: "/bin/sh", Argv: []string{"sh", "-c", script}, OnLoss: unix.SIGTERM}
	// On a busy machine, a short outage can be over before the command is ready.
	for outage := 300 * time.Millisecond; outage < hangTimeout; outage *= 2 {
		deadline := boottime.Now() + outage
		r := start(t, setup{Job: job, OutageEnd: deadline})
		r.expectExit(exit.Lost)
		if early := deadline - boottime.Now(); early > 0 {
			t.Fatalf("the command was terminated %v before its deadline", early)
		}
		switch output := r.finish(); output {
		case "":
		case "ready\n":
			r.expectMessage("the outage has lasted longer than --max-outage; sh was terminated")
			return
		default:
			t.Fatalf("output = %q, want the command to be killed", output)
		}
	}
	t.Fatal("the command never started")
}

// Whoever knows the key can take the lock.
func TestKeyIsHiddenFromTheCommandAndFromListings(t *testing.T) {
	t.Parallel()
	s := setup{Job: Job{OnLoss: unix.SIGTERM}, OutageEnd: boottime.Now() + time.Hour}
	r, _ := startScript(t, s, `env; cat /proc/$PPID/cmdline`)
	visible := r.readToEnd()
	r.expectExit(0)
	if !strings.Contains(visible, reaperName) {
		t.Fatal("the output lacks the reaper's command line")
	}
	for _, hidden := range []string{fmt.Sprint(testKey), keyVariable, pathsVariable} {
		if strings.Contains(visible, hidden) {
			t.Errorf("the command can see %s", hidden)
		}
	}
}

// While the daemon is down, the lock's path leads into the directory below the mount point. Nothing
// there proves that the lock is gone, or that it is still held.
func TestBareMountPointLeavesTheCountdownRunning(t *testing.T) {
	dir := t.TempDir()
	fixture.Must(t, os.WriteFile(filepath.Join(dir, "file"), nil, 0o600))
	for _, name := range []string{"missing", "missing/below", "file", "file/below"} {
		deadline := boottime.Now() + time.Hour
		k := reclaimerInOutage(filepath.Join(dir, name), deadline)
		k.refresh(0)
		if k.isLost() || k.isStopped.Load() {
			t.Errorf("%s: the lock counts as lost: %q", name, k.reason)
		}
		if got := k.lastReading.Load().Deadline; got != deadline {
			t.Errorf("%s: the deadline moved by %v", name, got-deadline)
		}
	}
}

func TestRenamedFileIsSoughtOnlyAmongLockedFiles(t *testing.T) {
	tree, held := t.TempDir(), t.TempDir()
	fixture.Must(t, os.MkdirAll(filepath.Join(tree, "a/b"), 0o700))
	// The listing also has an entry whose file was removed in the meantime.
	for _, listed := range []string{"a/b/locked", "a/removed"} {
		fixture.Must(t, os.MkdirAll(filepath.Join(held, listed), 0o700))
	}
	for name, isListed := range map[string]bool{"a/b/locked": true, "a/b/unlocked": false} {
		path := filepath.Join(tree, name)
		fixture.Must(t, os.WriteFile(path, nil, 0o600))
		var st unix.Stat_t
		fixture.Must(t, unix.Stat(path, &st))
		want := ""
		if isListed {
			want = path
		}
		if got, err := findInode(held, tree, st.Ino); got != want || err != nil {
			t.Errorf("findInode for %s = %q, %v; want %q", name, got, err, want)
		}
	}
}
