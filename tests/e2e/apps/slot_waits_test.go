package apps

import (
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestWorkersOfOneTaskTakeTurnsAtTheOnlySlot(t *testing.T) {
	t.Parallel()
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}})
	d.Start("--deadlock-wait", "1s")
	s := d.Shell(t)
	programs := map[string]*harness.Pending{}
	for _, l := range slotClients(t) {
		s.MustRun("mkdir $M/" + l.name)
		programs[l.name] = d.Shell(t).Start(l.client + " workers $M/" + l.name + "/pool 1 $M/end 2>&1")
		s.WaitUntil("ls $M/.lockfs/waiting/" + l.name + "/pool/1 | grep -q EX")
	}
	programs["go"].MustWait(3 * time.Second)
	s.MustRun("touch $M/end")
	for name, program := range programs {
		if result := program.Wait(); result.Code != 0 {
			t.Errorf("%s: %+v, want both workers to get the slot", name, result)
		}
	}
}

func TestWorkerOfTheOnlySlotsHolderIsRefused(t *testing.T) {
	t.Parallel()
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}})
	d.Start("--deadlock-wait", "1s")
	programs := map[string]*harness.Pending{}
	for _, l := range slotClients(t) {
		if l.name == "go" {
			continue // it cannot tell a worker of the holder from any other goroutine
		}
		s := d.Shell(t)
		s.MustRun("mkdir $M/" + l.name)
		programs[l.name] = s.Start(l.client + " nested $M/" + l.name + "/pool 1 - 2>&1")
	}
	for name, program := range programs {
		if result := program.Wait(); !strings.Contains(result.Out, "DeadlockError") {
			t.Errorf("%s: %+v, want a deadlock", name, result)
		}
	}
}

// Each attempt is a new process, which has less than a second to notice the stall. It is repeated
// because a busy machine may need longer than that for any request.
func TestShortWaitPassesAHeadThatDoesNotMove(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	d.Shell(t).MustRun("$BIN run --slots 2 $M/pool true; exec 9<>$M/pool/.queue")
	caller := d.Shell(t)
	caller.WaitUntil("$BIN run -q -w 0.8 --slots 2 $M/pool true")
	for _, l := range slotClients(t) {
		caller.WaitUntil(l.client + " wait $M/pool 2 0.8")
	}
}

func TestPythonSlotThreadsAndStandIn(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3")
	harness.Start(t, "lock").Shell(t).MustRun(python() + " " + top + "/tests/e2e/apps/python/slot_waits.py $M")
}
