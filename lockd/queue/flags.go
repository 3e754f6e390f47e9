package queue

import (
	"errors"
	"fmt"
	"strings"
)

// Flags are the options of a request. Their values, like those of Mode, are part of the replicated
// log: append, never renumber.
type Flags uint16

const (
	// NoQueue refuses a request that cannot be granted at once (LCK$M_NOQUEUE).
	NoQueue Flags = 1 << iota
	// Expedite grants a new NL request although others wait (LCK$M_EXPEDITE). In lockfs this holds
	// for every NL request, so the flag changes nothing here.
	Expedite
	// QueCvt puts a conversion behind the waiting conversions, even if it could be granted at once
	// (LCK$M_QUECVT).
	QueCvt
	// HeadQue puts a request at the head of its queue (DLM_LKF_HEADQUE). A new request still waits
	// for the waiting conversions.
	HeadQue
	// AltPR accepts PR if the mode requested is not available (DLM_LKF_ALTPR).
	AltPR
	// AltCW accepts CW if the mode requested is not available. With AltPR, PR is tried first
	// (DLM_LKF_ALTCW).
	AltCW
	// NoBAST suppresses blocking notices to the holder of the lock. The queue only stores it.
	NoBAST
	// NoDlckWt excludes the wait from the search for deadlocks (LCK$M_NODLCKWT).
	NoDlckWt
	// NoDlckBlk excludes the lock from the search for deadlocks: it blocks no request there
	// (LCK$M_NODLCKBLK).
	NoDlckBlk
	// Try marks a request that does not wait for users of the lock, but waits for the recall of a
	// cached one. The queue lets it wait; the state refuses it when a host answers that the lock is
	// in use. It excludes NoQueue, which refuses at once.
	Try
	// Persistent lets the lock outlive its process (DLM_LKF_PERSISTENT). The queue ignores it.
	Persistent

	allFlags = Persistent<<1 - 1
)

// Groups of flags that belong together.
const (
	// DeadlockFlags exclude a wait or a lock from the search for deadlocks.
	DeadlockFlags = NoDlckWt | NoDlckBlk
	// AlternateFlags accept another mode than the requested one.
	AlternateFlags = AltPR | AltCW
	// TryFlags keep a request from waiting for the holder of a lock.
	TryFlags = NoQueue | Try
)

// A request passes from the table of its host to the replicated state. At each station a mask drops
// the flags that have no meaning there, so a new flag has no effect until it is in the right masks.
// TestEveryFlagIsInAMaskOrLeftOut lists the flags that each mask leaves out, and why.
const (
	// TableRequestMask passes to the table's queue of the requested resource.
	TableRequestMask = QueCvt | HeadQue | DeadlockFlags
	// TableConversionMask passes to that queue for a conversion that cannot wait.
	TableConversionMask = QueCvt | DeadlockFlags
	// TableGrantMask passes to that queue for a new lock that is granted at once or is taken over.
	TableGrantMask = DeadlockFlags
	// IntentMask passes to the directories above the resource, in the table and in an Acquire.
	IntentMask = DeadlockFlags
	// AcquireMask passes to the step of an Acquire for the requested resource.
	AcquireMask = QueCvt | HeadQue | DeadlockFlags
)

// The masks of the replicated state belong to the format level. They decide how a command is
// applied and what a snapshot contains, so a change of one needs a new level, and the old mask
// below it.
const (
	// StateRequestMask passes from a step of an Acquire to the state's queue.
	StateRequestMask = NoQueue | QueCvt | HeadQue | AlternateFlags
	// StateWaitMask stays with a request while it waits there, also in a snapshot.
	StateWaitMask = AlternateFlags
)

var flagNames = [...]string{
	"noqueue", "expedite", "quecvt", "headque", "altpr", "altcw", "nobast", "nodlckwt", "nodlckblk", "try", "persistent",
}

// String returns the names of the flags, joined by "|".
func (f Flags) String() string {
	var names []string
	for i, name := range flagNames {
		if f&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	if rest := f &^ allFlags; rest != 0 {
		names = append(names, fmt.Sprintf("%#x", uint16(rest)))
	}
	return strings.Join(names, "|")
}

// Errors of [Flags.Check].
var (
	ErrMode     = errors.New("no such lock mode")
	ErrFlag     = errors.New("no such request flag")
	ErrExpedite = errors.New("expedite is for new requests in mode NL only, and not with noqueue")
	ErrQueCvt   = errors.New("quecvt is for conversions to a mode that the present one does not cover")
)

// Check returns an error if these flags are not valid for a conversion from one mode to another, or
// for a new request if from is None. The rules are those of set_lock_args and validate_lock_args in
// Linux fs/dlm/lock.c (with __quecvt_compat_matrix). The queue itself does not check them.
func (f Flags) Check(from, to Mode) error {
	switch {
	case !to.Valid() || int(from) >= modeCount:
		return ErrMode
	case f&^allFlags != 0:
		return ErrFlag
	case f&Expedite != 0 && (from != None || to != NL || f&(QueCvt|NoQueue) != 0):
		return ErrExpedite
	case f&QueCvt != 0 && (from == None || from.Covers(to)):
		return ErrQueCvt
	}
	return nil
}
