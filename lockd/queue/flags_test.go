package queue

import "testing"

// TestEveryFlagIsInAMaskOrLeftOut fails for a new flag until it is either added to each mask or
// listed here with the reason for omitting it.
func TestEveryFlagIsInAMaskOrLeftOut(t *testing.T) {
	if named := Flags(1)<<len(flagNames) - 1; named != allFlags {
		t.Fatalf("the flags %#x have names, but allFlags is %#x", uint16(named), uint16(allFlags))
	}
	// byTable is the set of flags that the lock table implements itself instead of passing them on.
	// The table decides for itself when its own requests need NoQueue, Try or Expedite.
	const byTable = TryFlags | Expedite | AlternateFlags | Persistent
	// byHost is the flag that package lockd implements. It affects only which notices are sent.
	const byHost = NoBAST
	// place is the set of flags that affect a request's position in the queue. They apply only to
	// the requested resource, and not to its ancestors.
	const place = QueCvt | HeadQue
	// byState is the set of flags that the state reads directly from the Acquire command, so its
	// queue does not need them.
	const byState = Try | Expedite
	// byOtherCommands is the set of flags that reach the state through reports or the Persist
	// command, rather than through Acquire.
	const byOtherCommands = DeadlockFlags | Persistent

	for _, test := range []struct {
		name          string
		mask, leftOut Flags
	}{
		{"TableRequestMask", TableRequestMask, byTable | byHost},
		// This conversion never waits, so HeadQue does not apply.
		{"TableConversionMask", TableConversionMask, byTable | byHost | HeadQue},
		{"TableGrantMask", TableGrantMask, byTable | byHost | place},
		{"IntentMask", IntentMask, byTable | byHost | place},
		{"AcquireMask", AcquireMask, byTable | byHost},
		{"StateRequestMask", StateRequestMask, byState | byOtherCommands | byHost},
		// NoQueue, QueCvt and HeadQue matter only when a request arrives.
		{"StateWaitMask", StateWaitMask, byState | byOtherCommands | byHost | NoQueue | place},
	} {
		if missing := allFlags &^ (test.mask | test.leftOut); missing != 0 {
			t.Errorf("%s drops %v: add it to the mask, or list it here as left out", test.name, missing)
		}
		if both := test.mask & test.leftOut; both != 0 {
			t.Errorf("%s has %v, which is listed here as left out", test.name, both)
		}
	}
}
