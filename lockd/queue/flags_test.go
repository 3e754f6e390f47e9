package queue

import "testing"

// TestEveryFlagIsInAMaskOrLeftOut fails for a new flag until each mask has it, or this table says
// why the mask leaves it out.
func TestEveryFlagIsInAMaskOrLeftOut(t *testing.T) {
	if named := Flags(1)<<len(flagNames) - 1; named != allFlags {
		t.Fatalf("the flags %#x have names, but allFlags is %#x", uint16(named), uint16(allFlags))
	}
	// The table carries these out itself. It sets NoQueue, Try and Expedite where it needs them.
	const byTable = TryFlags | Expedite | AlternateFlags | Persistent
	// Package lockd carries this out when it sends notices.
	const byHost = NoBAST
	// These choose the place of a request in the queue of its own resource.
	const place = QueCvt | HeadQue
	// The state reads these from the command itself.
	const byState = Try | Expedite
	// The state has these from reports and from the command Persist.
	const byOtherCommands = DeadlockFlags | Persistent

	for _, test := range []struct {
		name          string
		mask, leftOut Flags
	}{
		{"TableRequestMask", TableRequestMask, byTable | byHost},
		// it does not wait
		{"TableConversionMask", TableConversionMask, byTable | byHost | HeadQue},
		{"TableGrantMask", TableGrantMask, byTable | byHost | place},
		{"IntentMask", IntentMask, byTable | byHost | place},
		{"AcquireMask", AcquireMask, byTable | byHost},
		{"StateRequestMask", StateRequestMask, byState | byOtherCommands | byHost},
		// NoQueue and the place have an effect only when a request arrives.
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
