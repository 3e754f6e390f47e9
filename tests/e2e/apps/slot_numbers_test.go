package apps

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// mustFindOnlySlot has each language and the command try the only slot of $M/pool, also in the
// posix view.
func mustFindOnlySlot(t *testing.T, s *harness.Shell, isFree bool) {
	t.Helper()
	tries := []string{"$BIN run -n --slots 1 $M/pool true", "$BIN run -n --slots 1 $P/pool true"}
	for _, l := range slotClients(t) {
		tries = append(tries, l.client+" try $M/pool 1 -")
	}
	for _, try := range tries {
		if isFree {
			s.MustRun(try)
		} else {
			s.MustExit(1, try)
		}
	}
}

func TestNumberedLocksAreNoSlots(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock", "posix")
	holder, caller := d.Shell(t), d.Shell(t)
	holder.MustRun("$BIN run --slots 1 $M/pool true; exec 9<>$M/pool/4711 8<>$M/pool/4")
	mustFindOnlySlot(t, caller, true)

	// The highest number of slots counts, and not the previous one.
	holder.MustRun("for n in 3 2 1; do setfattr -n user.lockfs.slots -v $n $M/pool; done")
	mustFindOnlySlot(t, caller, true)
	holder.MustRun("exec 7<>$M/pool/3")
	mustFindOnlySlot(t, caller, false)
	for _, l := range slotClients(t) {
		if got := strings.TrimSpace(caller.MustRun(l.client + " status $M/pool 1 -")); got != "1" {
			t.Errorf("%s lists %s holders, want only that of slot 3", l.name, got)
		}
	}
}

// A daemon before 0.12 left no record when it lowered the number, only the slots' files.
func TestRemovedSlotCountsWithoutARecord(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock", "posix")
	holder, caller := d.Shell(t), d.Shell(t)
	holder.MustRun("$BIN run --slots 1 $M/pool true; touch $M/pool/2; exec 9<>$M/pool/3")
	mustFindOnlySlot(t, caller, false)
}

// Slots are picked at random and their files are created on demand, so the files have gaps.
func TestRemovedSlotCountsAfterAnUpgrade(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock", "posix")
	holder, caller := d.Shell(t), d.Shell(t)
	// This is what 0.11 leaves after it has lowered the number from 8 to 2.
	holder.MustRun("$BIN run --slots 2 $M/pool true; setfattr -x user.lockfs-former-slots $M/pool; exec 9<>$M/pool/7")
	holder.MustRun("setfattr -n user.lockfs.slots -v 1 $M/pool")
	mustFindOnlySlot(t, caller, false)

	holder.MustRun("setfattr -x user.lockfs.slots $M/pool; setfattr -n user.lockfs.slots -v 1 $M/pool")
	mustFindOnlySlot(t, caller, false)
}

// The command is named like the job of a hold, for which it must not be taken.
func TestSlotHolderCountsAfterTheNumberIsSetAnew(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock", "posix")
	s := d.Shell(t)
	s.MustRun("$BIN run --slots 2 $M/pool true; ln -s $(command -v sleep) $T/hold")
	s.MustRun("$BIN run $M/pool/2 $T/hold 600 &>/dev/null & holder=$!")
	s.WaitUntil("grep -q job=hold $M/pool/2@nl,status")
	s.MustRun("setfattr -x user.lockfs.slots $M/pool")
	mustFindOnlySlot(t, s, false)
	s.MustRun("kill $holder; wait $holder || true")
}

// Scripts search the listing for the word slots, or compare it with a dump.
func TestRecordOfFormerSlotsIsNotListed(t *testing.T) {
	t.Parallel()
	harness.Start(t, "lock").MustRunScript(t, `
		$BIN run --slots 2 $M/pool true
		test "$(getfattr --absolute-names --only-values -m slots $M/pool)" = 2`)
}
