package queue

import "testing"

// TestEveryFlagIsInAMaskOrLeftOut fails for a new flag until it is either added to each mask or
// listed here with the reason for omitting it.
func TestEveryFlagIsInAMaskOrLeftOut(t *testing.T) {
	if named := Flags(1)<<len(flagNames) - 1; named != allFlags {
		t.Fatalf("the flags %#x have names, but allFlags is %#x", uint16(named), uint16(allFlags))
	}
	// The table implements these flags itself, and sets NoQueue, Try and Expedite as needed.
	const byTable = TryFlags | Expedite | AlternateFlags | Persistent
	// Package lockd implements this flag when it sends notices.
	const byHost = NoBAST
	// These flags set a request's position in its own resource's queue.
	const place = QueCvt | HeadQue
	// The state reads these from the command itself.
	const byState = Try | Expedite
	// The state gets these from reports and from the Persist command.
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
