package queue

import "testing"

// TestEveryFlagIsInAMaskOrLeftOut ensures that a new flag is not dropped by accident. Each mask in
// flags.go, such as AcquireMask, must include the flag unless this test gives a reason to omit it.
func TestEveryFlagIsInAMaskOrLeftOut(t *testing.T) {
	if named := Flags(1)<<len(flagNames) - 1; named != allFlags {
		t.Fatalf("the flags %#x have names, but allFlags is %#x", uint16(named), uint16(allFlags))
	}
	// The lock table implements these flags itself, so it does not pass them on to a queue or to
	// the state. Where they need NoQueue, Try or Expedite, the table adds the flag on its own.
	const byTable = TryFlags | Expedite | AlternateFlags | Persistent
	// This flag affects only which notices package lockd sends, so no queue needs it.
	const byHost = NoBAST
	// These flags affect a request's position in the queue. They apply only to the requested
	// resource, and not to its ancestors.
	const place = QueCvt | HeadQue
	// The state reads these flags directly from the Acquire command, so they are not passed to a
	// queue.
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
