package guard

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/lockfs/lockfs/cmd/internal/fence/watchdog"
	"github.com/lockfs/lockfs/lockd/boottime"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

func TestHolderAndHeirAreKilledBeforeTheLeaseEnds(t *testing.T) {
	r := newRig(t)
	holder, heir, bystander := r.startProcess(), r.startProcess(), r.startProcess()
	r.hold(HolderSpec{PIDs: []int{holder.Process.Pid}})
	r.call(Request{Heirs: &Heirs{ID: 1, PIDs: []int{heir.Process.Pid}}})
	r.call(Request{Hold: &HolderSpec{ID: 2, Session: 1, PIDs: []int{holder.Process.Pid, bystander.Process.Pid}}})
	r.call(Request{Forget: 2})
	r.call(Request{Lease: leaseUntil(20_000 * ms)})
	r.call(Request{Lease: leaseUntil(15_000 * ms)}) // overtaken
	r.call(Request{Lease: &Lease{Session: 2, End: 60_000 * ms, TTL: ttl}})

	r.mustKillAt(19_746 * ms)
	r.mustEnd(Termination{ID: 1, HasKilled: true})
	if got := [3]bool{wasKilled(holder), wasKilled(heir), wasKilled(bystander)}; got != [3]bool{true, true, false} {
		t.Errorf("killed (holder, heir, former holder) = %v, want the first two", got)
	}
}

func TestGuardOutlivesItsDaemonUntilTheHolderIsDead(t *testing.T) {
	r := newRig(t)
	holder := r.startProcess()
	r.hold(HolderSpec{PIDs: []int{holder.Process.Pid}})
	r.disconnect()
	r.mustKillAt(9498 * ms)
	r.await("the guard exits", func() bool { return r.guard.isExiting })
	if !wasKilled(holder) {
		t.Error("the guard exited without killing the holder")
	}
}

func TestNewGuardTakesOverHoldersAndKills(t *testing.T) {
	r := newRig(t)
	holder, revoked := r.startProcess(), r.startProcess()
	hello := &Hello{
		PIDNamespace: "another",
		Holders:      []HolderSpec{{ID: 1, Session: 1, PIDs: []int{holder.Process.Pid}}, {ID: 2, Session: 1, PIDs: []int{revoked.Process.Pid}}},
		Kills:        []Kill{{ID: 2, Deadline: leaseEnd}},
	}
	if answer := r.call(Request{Lease: leaseUntil(leaseEnd), Hello: hello}); answer.Refused == "" || answer.Holders != 0 {
		t.Fatalf("answer to PIDs of another namespace = %+v, want a refusal", answer)
	}
	hello.PIDNamespace = PIDNamespace()
	r.call(Request{Lease: leaseUntil(leaseEnd), Hello: hello})
	r.mustEnd(Termination{ID: 2, HasKilled: true})
	r.mustKillAt(9498 * ms)
	r.mustEnd(Termination{ID: 1, HasKilled: true})
	if !wasKilled(holder) || !wasKilled(revoked) {
		t.Error("a process has survived its termination")
	}
}

func TestHolderThatCannotBeFencedIsRefused(t *testing.T) {
	for name, spoil := range map[string]func(*rig, *HolderSpec){
		"unknown session":   func(_ *rig, h *HolderSpec) { h.Session = 2 },
		"lease almost over": func(r *rig, _ *HolderSpec) { r.now.Store(int64(6900 * ms)) },
		"init":              func(_ *rig, h *HolderSpec) { h.PIDs = []int{1} },
		"maintenance":       func(r *rig, _ *HolderSpec) { r.guard.resetter.isDisarmed = true },
		"busy watchdog":     func(r *rig, _ *HolderSpec) { r.device.openErr = watchdog.ErrBusy },
		"broken watchdog":   func(r *rig, _ *HolderSpec) { r.device.feedErr = syscall.EIO },
		"longer timeout":    func(r *rig, _ *HolderSpec) { r.device.timeout = 30_000 * ms },
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			h := &HolderSpec{ID: 1, Session: 1, Watchdog: &testWatchdog}
			r.locked(func() { spoil(r, h) })
			if answer := r.call(Request{Lease: leaseUntil(leaseEnd), Hold: h}); answer.Refused == "" || answer.Holders != 0 {
				t.Errorf("answer = %+v, want a refusal and no holder", answer)
			}
			if at := r.watchdog().resetAt; at != boottime.Never {
				t.Errorf("the refused holder resets the machine at %v", at)
			}
		})
	}
}

func TestArmedWatchdogAdmitsOnlyMatchingHolders(t *testing.T) {
	r := newRig(t)
	r.hold(HolderSpec{Watchdog: &testWatchdog})
	for name, request := range map[string]Request{
		"a new session":   {Lease: &Lease{Session: 2, End: ttl, TTL: ttl}, Hold: &HolderSpec{ID: 2, Session: 2, Watchdog: &testWatchdog}},
		"another timeout": {Hold: &HolderSpec{ID: 2, Session: 1, Watchdog: &Watchdog{Device: "model", Timeout: 1000 * ms}}},
	} {
		if answer := r.call(request); answer.Refused == "" {
			t.Errorf("a holder with %s was accepted", name)
		}
	}
}

// stubbornCommand returns a fence command that fails until the returned function is called.
func stubbornCommand(t *testing.T) (commands []string, giveIn func()) {
	path := filepath.Join(t.TempDir(), "stopped")
	return []string{"test -e " + path}, func() { fixture.Must(t, os.WriteFile(path, nil, 0o600)) }
}

func TestSurvivorIsNotReportedAsDead(t *testing.T) {
	r := newRig(t)
	commands, _ := stubbornCommand(t)
	r.hold(HolderSpec{Commands: commands})
	r.mustKillAt(7750 * ms)
	r.await("the command fails", func() bool { return len(r.guard.holders[1].survivors) > 0 })
	if answer := r.call(Request{Lease: leaseUntil(60_000 * ms), Forget: 1}); answer.Holders != 1 || len(r.endings) > 0 {
		t.Fatalf("answer = %+v, terminations = %v; want the termination to continue", answer, r.endings)
	}
	r.advanceTo(7750*ms + ttl)
	r.mustEnd(Termination{ID: 1, HasKilled: true, HasSurvivors: true})
}

func TestWatchdogEnforcesTheEarliestDeadlineOfASurvivor(t *testing.T) {
	for name, test := range map[string]struct {
		requests []Request
		deadline int64
	}{
		"lease":            {nil, 9750},
		"revocation":       {[]Request{{Kill: &Kill{ID: 1, Deadline: 5000 * ms}}, {Lease: leaseUntil(60_000 * ms)}}, 5000},
		"late revocation":  {[]Request{{Kill: &Kill{ID: 1, Deadline: 60_000 * ms}}}, 9750},
		"repeated request": {[]Request{{Kill: &Kill{ID: 1, Deadline: 8000 * ms}}, {Kill: &Kill{ID: 1, Deadline: 5000 * ms}}, {Kill: &Kill{ID: 1, Deadline: 7000 * ms}}}, 5000},
		"healthy neighbor": {[]Request{{Lease: leaseUntil(60_000 * ms), Hold: &HolderSpec{ID: 2, Session: 1, Watchdog: &testWatchdog}}, {Kill: &Kill{ID: 1, Deadline: 5000 * ms}}}, 5000},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			commands, giveIn := stubbornCommand(t)
			r.hold(HolderSpec{Commands: commands, Watchdog: &testWatchdog})
			for _, request := range test.requests {
				r.call(request)
			}
			r.advanceTo(leaseEnd)
			r.await("the command fails", func() bool { return len(r.guard.holders[1].survivors) > 0 })

			// Even long after the deadline, the guard must not give up and stop the watchdog.
			r.advanceTo(3 * ttl)
			r.locked(func() { r.guard.holders[1].survivors = nil })
			r.await("the command fails again", func() bool { return r.guard.holders[1] == nil || len(r.guard.holders[1].survivors) > 0 })
			d := r.watchdog()
			if latest := (d.resetAt + testWatchdog.Delay).Milliseconds(); latest != test.deadline-250 || d.isOpen {
				t.Errorf("reset by %d ms, device open = %v; want 250 ms before %d ms, and closed", latest, d.isOpen, test.deadline)
			}
			giveIn()
			r.mustEnd(Termination{ID: 1, HasKilled: true, HasSurvivors: true})
		})
	}
}

func TestHolderThatDiesInTimeCausesNoReset(t *testing.T) {
	r := newRig(t)
	r.hold(HolderSpec{PIDs: []int{r.startProcess().Process.Pid}, Watchdog: &testWatchdog})
	r.mustKillAt(6898 * ms)
	r.mustEnd(Termination{ID: 1, HasKilled: true})
	r.advanceTo(3 * ttl)
	if r.watchdog().hasReset {
		t.Error("the machine was reset")
	}
}

func TestGuardStaysUntilItHasStoppedAFailingWatchdog(t *testing.T) {
	r := newRig(t)
	r.hold(HolderSpec{Watchdog: &testWatchdog})
	r.locked(func() { r.device.stopErr = syscall.EIO })
	r.call(Request{Forget: 1})
	r.disconnect()
	r.locked(func() { r.device.openErr = syscall.EIO })
	r.advanceTo(1000 * ms)
	r.locked(func() { r.device.stopErr, r.device.openErr = nil, nil })
	r.advanceTo(ttl)
	if r.watchdog().hasReset {
		t.Error("the machine was reset, although the device had recovered in time")
	}
}

func TestHolderIsKilledAlthoughTheWatchdogFails(t *testing.T) {
	r := newRig(t)
	r.hold(HolderSpec{PIDs: []int{r.startProcess().Process.Pid}, Watchdog: &testWatchdog})
	r.locked(func() { r.device.feedErr = syscall.EIO })
	r.mustKillAt(6898 * ms)
	r.mustEnd(Termination{ID: 1, HasKilled: true})
}

func TestWatchdogFollowsMaintenance(t *testing.T) {
	r := newRig(t)
	r.hold(HolderSpec{Watchdog: &testWatchdog})
	for _, marker := range [][]byte{[]byte("disarmed"), nil} {
		fixture.Must(t, r.guard.dir.write(disarmedName, marker))
		r.call(Request{ReadMaintenance: true})
		if isRunning := r.watchdog().resetAt != boottime.Never; isRunning != (marker == nil) {
			t.Errorf("with the marker %q, the watchdog is running = %v", marker, isRunning)
		}
	}
}

func TestNewGuardStopsAnInheritedWatchdog(t *testing.T) {
	r := newRig(t)
	r.locked(r.device.Abandon)
	r.call(Request{Hello: &Hello{PIDNamespace: PIDNamespace(), Watchdog: &testWatchdog}})
	if at := r.watchdog().resetAt; at != boottime.Never {
		t.Errorf("without a holder, the machine is reset at %v", at)
	}
}

func TestHeirThatAppearsDuringAFenceCommandIsKilled(t *testing.T) {
	r := newRig(t)
	pipe := filepath.Join(t.TempDir(), "pipe")
	fixture.Must(t, syscall.Mkfifo(pipe, 0o600))
	heir := r.startProcess()
	r.hold(HolderSpec{Commands: []string{"cat " + pipe}})
	r.call(Request{Kill: &Kill{ID: 1, Deadline: leaseEnd}})

	command, err := os.OpenFile(pipe, os.O_WRONLY, 0) // blocks until the command runs
	fixture.Must(t, err)
	r.call(Request{Heirs: &Heirs{ID: 1, PIDs: []int{heir.Process.Pid}}})
	fixture.Must(t, command.Close())
	r.mustEnd(Termination{ID: 1, HasKilled: true})
	if !wasKilled(heir) {
		t.Error("the holder was reported as dead while its heir was alive")
	}
}

// No device of either name exists, so every real check fails.
func TestOnlyTheArmedWatchdogPassesUnchecked(t *testing.T) {
	r := newRig(t)
	passes := func(device string) bool { return r.call(Request{Check: &WatchdogCheck{Device: device}}).Refused == "" }
	r.hold(HolderSpec{Watchdog: &testWatchdog})
	if !passes("model") || passes("other") {
		t.Error("want the armed device to pass, and no other")
	}
	r.await("the armed watchdog is recorded", func() bool { return r.guard.dir.readReset(armedName) != nil })

	r.call(Request{Forget: 1})
	if passes("model") {
		t.Error("the stopped device passed without a check")
	}
	r.await("the record is removed", func() bool { return r.guard.dir.readReset(armedName) == nil })
}
