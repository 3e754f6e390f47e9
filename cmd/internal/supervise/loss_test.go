package supervise

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/lockd/boottime"
)

// stubbornTree is a command that ignores SIGTERM. So does its grandchild, which is an orphan in a
// session of its own.
const stubbornTree = `trap "" TERM; (setsid sh -c "$WORKER" &); pause; echo survived`

func TestLossKillsEveryDescendant(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name                                              string
		hasTerminal, isSupervisorStopped, isReaperStopped bool
	}{
		{name: "both are running"},
		{name: "with a terminal", hasTerminal: true},
		{name: "the supervisor is stopped", isSupervisorStopped: true},
		{name: "the reaper is stopped", isReaperStopped: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			const grace = 100 * time.Millisecond
			r, reaper := startScript(t, setup{Job: Job{OnLoss: unix.SIGTERM, Grace: grace}, hasTerminal: test.hasTerminal}, stubbornTree)
			r.expect("ready")
			if test.isSupervisorStopped {
				r.signal(r.pid(), unix.SIGSTOP)
			}
			if test.isReaperStopped {
				r.signal(reaper, unix.SIGSTOP)
			}
			r.loseLock()
			r.expectExit(exit.Lost)
			r.expectNoSurvivors()
			r.expectMessage("the lock was lost: revoked; sh was terminated")
		})
	}
}

// The grace period is longer than the test may take, so Run must return as soon as all have exited.
func TestLossSignalsEveryDescendantAndWaitsForIt(t *testing.T) {
	t.Parallel()
	for _, stopped := range []string{"nobody", "the reaper", "the command"} {
		t.Run(stopped+" is stopped", func(t *testing.T) {
			const child = `trap "sleep 0.1; echo cleaned; exit" USR2; echo ready; while :; do sleep 0.02; done`
			const script = `echo $$; (setsid sh -c '` + child + `' &); pause`
			r, reaper := startScript(t, setup{Job: Job{OnLoss: unix.SIGUSR2, Grace: time.Hour}}, script)
			command := r.readPID()
			r.expect("ready")
			switch stopped {
			case "the reaper":
				r.signal(reaper, unix.SIGSTOP)
			case "the command":
				r.signal(command, unix.SIGSTOP)
			}
			r.loseLock()
			r.expect("cleaned")
			r.expectExit(exit.Lost)
		})
	}
}

func TestIgnoredLossOnlyPrintsAMessage(t *testing.T) {
	t.Parallel()
	r, _ := startScript(t, setup{joinsStderr: true}, `pause; echo survived; exit 3`)
	r.loseLock()
	r.expect("lockfs: run " + r.dir + "/lock: the lock was lost: revoked; sh continues because of --on-loss ignore")
	if got := r.finish(); got != "survived\n" {
		t.Errorf("output = %q, want the command to finish", got)
	}
	r.expectExit(3)
}

// The command does not inherit the lock, so the next holder could start as soon as the supervisor
// and the reaper have closed it. Neither may wait for the grace period.
func TestCommandIsDeadBeforeTheLockIsClosed(t *testing.T) {
	t.Parallel()
	for name, harm := range map[string]func(r *rig, reaper int){
		"the supervisor is killed":         func(r *rig, _ int) { r.signal(r.pid(), unix.SIGKILL) },
		"the supervisor's group is killed": func(r *rig, _ int) { r.signal(-r.pid(), unix.SIGKILL) },
		"the supervisor is killed while the reaper is stopped": func(r *rig, reaper int) {
			r.signal(reaper, unix.SIGSTOP)
			r.signal(r.pid(), unix.SIGKILL)
		},
		"the reaper is killed": func(r *rig, reaper int) {
			r.signal(reaper, unix.SIGKILL)
			r.expectExit(128 + int(unix.SIGKILL))
			r.expectMessage("its process run-reaper has died with status 137, so sh was killed")
		},
	} {
		t.Run(name, func(t *testing.T) {
			r, reaper := startScript(t, setup{Job: Job{ClosesFD: true, OnLoss: unix.SIGTERM, Grace: time.Hour}}, stubbornTree)
			r.expect("ready")
			if !r.isLockOpen(0) {
				t.Fatal("the lock was closed while the command was running")
			}
			harm(r, reaper)
			if r.isLockOpen(hangTimeout) {
				t.Fatal("the lock was never closed")
			}
			r.expectNoSurvivors()
		})
	}
}

func TestKernelKillsTheCommandIfBothProcessesDie(t *testing.T) {
	t.Parallel()
	for name, script := range map[string]string{
		"a child in its group":         `sh -c "$WORKER" & pause`,
		"a command in its own session": `exec setsid sh -c "$WORKER"`,
	} {
		t.Run(name, func(t *testing.T) {
			r, reaper := startScript(t, setup{Job: Job{OnLoss: unix.SIGTERM}}, script)
			r.expect("ready")
			r.signal(r.pid(), unix.SIGSTOP)
			r.signal(reaper, unix.SIGKILL)
			r.signal(r.pid(), unix.SIGKILL)
			r.readToEnd() // times out if the worker is alive
		})
	}
}

func TestKillIsDueAfterTheGraceButNotAfterTheDeadline(t *testing.T) {
	for _, test := range []struct {
		name        string
		left, grace time.Duration
		isRevoked   bool
		wantCause   lossCause
		wantDelay   time.Duration
	}{
		{"revoked long before the deadline", time.Hour, time.Minute, true, lossReported, time.Minute},
		{"the deadline is near", time.Minute, time.Hour, false, lossOutageTooLong, time.Minute},
		{"the deadline has passed", -time.Second, time.Hour, false, lossOutageTooLong, -time.Second},
		{"the longest grace does not overflow", time.Hour, boottime.Never, false, lossOutageTooLong, time.Hour},
	} {
		t.Run(test.name, func(t *testing.T) {
			before := boottime.Now()
			k := reclaimerInOutage("lock", before+test.left)
			defer k.markLost("the test is over")
			if test.isRevoked {
				k.markLost("revoked")
			}
			job := &Job{OnLoss: unix.SIGTERM, Grace: test.grace, Reclaimer: k, lease: *k.lastReading.Load()}
			losses, _ := job.watchLoss()
			select {
			case l := <-losses:
				earliest, latest := before+test.wantDelay, boottime.Now()+test.wantDelay
				if l.cause != test.wantCause || l.killTime < earliest || l.killTime > latest {
					t.Errorf("loss = %+v, want cause %d and a kill time from %v to %v", l, test.wantCause, earliest, latest)
				}
			case <-time.After(hangTimeout):
				t.Fatal("no loss was reported")
			}
		})
	}
}
