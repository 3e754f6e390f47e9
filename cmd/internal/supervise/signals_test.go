package supervise

import (
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/tests/support/faketime"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

func TestTerminationReachesTheGroupAndOtherSignalsOnlyTheCommand(t *testing.T) {
	t.Parallel()
	for name, hasTerminal := range map[string]bool{"without a terminal": false, "with a terminal": true} {
		t.Run(name, func(t *testing.T) {
			// SIGUSR1 would kill the child. Its clean-up takes longer than the grace period of 0,
			// which does not apply while the lock is held.
			const script = `trap "echo USR1" USR1
				sh -c 'trap "sleep 0.2; echo cleaned; exit" TERM; echo ready; sleep 1000 & wait' &
				wait; wait`
			r, _ := startScript(t, setup{Job: Job{OnLoss: unix.SIGKILL}, hasTerminal: hasTerminal}, script)
			r.expect("ready")
			r.signal(r.pid(), unix.SIGUSR1)
			r.expect("USR1")
			r.signal(r.pid(), unix.SIGTERM)
			r.expect("cleaned")
			r.expectExit(128 + int(unix.SIGTERM))
		})
	}
}

func TestLossEndsTheWaitForACleanUp(t *testing.T) {
	t.Parallel()
	const script = `sh -c 'trap "echo cleaning; read line <&9; echo survived" TERM; echo ready; sleep 1000 & wait' & wait`
	r, _ := startScript(t, setup{Job: Job{OnLoss: unix.SIGKILL}}, script)
	r.expect("ready")
	r.signal(r.pid(), unix.SIGTERM)
	r.expect("cleaning")
	r.loseLock()
	r.expectExit(exit.Lost)
	r.expectNoSurvivors()
}

func TestCommandInheritsAnIgnoredSignal(t *testing.T) {
	t.Parallel()
	r, _ := startScript(t, setup{ignoresHUP: true}, `kill -HUP $$; exit 3`)
	r.expectExit(3)
}

func TestWaitingRequestSignalsTheCommand(t *testing.T) {
	t.Parallel()
	job := Job{Binary: "/bin/sh", Argv: []string{"sh", "-c", "read line"}, OnBlocking: unix.SIGUSR1}
	start(t, setup{Job: job}).expectExit(128 + int(unix.SIGUSR1))
}

// bash aborts a script after Ctrl-C only if its child was killed by the signal.
func TestCtrlCKillsTheSupervisorLikeItsCommand(t *testing.T) {
	t.Parallel()
	r, _ := startScript(t, setup{Job: Job{OnLoss: unix.SIGTERM}, hasTerminal: true}, `pause`)
	_, err := r.keyboard.WriteString("\x03")
	fixture.Must(t, err)
	if r.wait().Signal() != unix.SIGINT {
		t.Errorf("the supervisor ended with %v, want SIGINT", r.supervisor.ProcessState)
	}
}

// A signalReport says that the supervisor learns at the given time that a process got a signal.
type signalReport struct {
	at  time.Duration
	by  receiver
	sig unix.Signal
}

// countForwarded drives a signalFilter as the supervisor's main loop does, and returns how many
// signals it forwards. It must run in simulated time.
func countForwarded(reports []signalReport, isInListenersGroup bool) (count int) {
	f := signalFilter{due: make(chan *receipt)}
	arrivals := make(chan signalReport)
	for _, report := range reports {
		time.AfterFunc(report.at, func() { arrivals <- report })
	}
	helper := os.Getpid() // the Go runtime ignores probeSignal
	for end := time.After(time.Minute); ; {
		select {
		case report := <-arrivals:
			f.add(report.by, report.sig)
		case r := <-f.due:
			if !f.probe(r, helper, helper) && f.settle(r, isInListenersGroup) {
				count++
			}
		case <-end:
			return count
		}
	}
}

func TestCommandGetsEachSignalOnce(t *testing.T) {
	const ms, term = time.Millisecond, unix.SIGTERM
	for _, test := range []struct {
		name         string
		reports      []signalReport
		hasLeftGroup bool
		want         int
	}{
		{name: "the supervisor alone", reports: []signalReport{{0, bySupervisor, term}}, want: 1},
		{name: "the supervisor twice", reports: []signalReport{{0, bySupervisor, term}, {ms, bySupervisor, term}}, want: 2},
		{name: "the reaper alone", reports: []signalReport{{0, byReaper, term}}, want: 1},
		{name: "the listener alone", reports: []signalReport{{0, byListener, term}}},
		{name: "the supervisor wakes the reaper", reports: []signalReport{{0, byReaper, unix.SIGCONT}}},
		{name: "a service manager signals all", reports: []signalReport{{0, bySupervisor, term}, {ms, byReaper, term}}},
		{name: "the reaper reports first", reports: []signalReport{{0, byReaper, term}, {400 * ms, bySupervisor, term}}},
		{name: "different signals", reports: []signalReport{{0, bySupervisor, term}, {ms, byReaper, unix.SIGHUP}}, want: 2},
		{name: "the terminal signals the group", reports: []signalReport{{0, bySupervisor, term}, {ms, byListener, term}}},
		{
			name:    "the command has left that group",
			reports: []signalReport{{0, bySupervisor, term}, {ms, byListener, term}}, hasLeftGroup: true, want: 1,
		},
		{
			name:    "a busy reaper reports late",
			reports: []signalReport{{0, bySupervisor, term}, {60 * ms, byListener, probeSignal}, {1000 * ms, byReaper, term}, {1001 * ms, byReaper, probeSignal}},
		},
		{
			name:    "the probe overtakes the signal",
			reports: []signalReport{{0, bySupervisor, term}, {60 * ms, byListener, probeSignal}, {61 * ms, byReaper, probeSignal}, {80 * ms, byReaper, term}},
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				if got := countForwarded(test.reports, !test.hasLeftGroup); got != test.want {
					t.Errorf("forwarded %d signals, want %d", got, test.want)
				}
			})
		})
	}
}
