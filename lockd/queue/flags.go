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
	// NoQueue refuses a request that cannot be granted immediately (LCK$M_NOQUEUE).
	NoQueue Flags = 1 << iota
	// Expedite is the OpenVMS flag LCK$M_EXPEDITE, which lets a new NL request skip ahead of waiting
	// requests. In lockfs every NL request skips ahead, so the queue ignores the flag.
	Expedite
	// QueCvt puts a conversion behind the waiting conversions, even if it could be granted
	// immediately (LCK$M_QUECVT).
	QueCvt
	// HeadQue puts a request at the head of its queue (DLM_LKF_HEADQUE). A new request still waits
	// for the waiting conversions.
	HeadQue
	// AltPR accepts PR as a fallback if the requested mode is not available (DLM_LKF_ALTPR).
	AltPR
	// AltCW accepts CW as a fallback if the requested mode is not available (DLM_LKF_ALTCW). If
	// AltPR is also set, PR is tried first.
	AltCW
	// With NoBAST, a lock's holder is not notified when the lock blocks a request. The queue stores
	// this flag but does not act on it.
	NoBAST
	// NoDlckWt excludes the waiting request from deadlock detection (LCK$M_NODLCKWT).
	NoDlckWt
	// NoDlckBlk makes deadlock detection treat the lock as blocking nothing (LCK$M_NODLCKBLK).
	NoDlckBlk
	// Try marks a try-lock: a request that waits for a cached lock to be recalled, but not for a
	// lock that is in use. The queue treats it as an ordinary waiter, and the state refuses it when
	// a host replies that the lock is in use. Do not combine it with NoQueue, which refuses
	// immediately.
	Try
	// Persistent lets the lock outlive its process (DLM_LKF_PERSISTENT). The queue ignores it.
	Persistent

	allFlags = Persistent<<1 - 1
)

// Groups of related flags.
const (
	// DeadlockFlags exclude a waiting request or a lock from deadlock detection.
	DeadlockFlags = NoDlckWt | NoDlckBlk
	// AlternateFlags are the flags that allow a fallback mode to be granted if the requested mode
	// is unavailable.
	AlternateFlags = AltPR | AltCW
	// TryFlags are the flags that make a request fail instead of waiting for a lock that is in use.
	TryFlags = NoQueue | Try
)

// These masks select the flags that are passed along with a request, for example to a queue or in a
// command. A new flag has no effect until it is added to the right masks.
// TestEveryFlagIsInAMaskOrLeftOut lists the flags that each mask omits, and why.
const (
	// TableRequestMask selects the flags that the host's lock table passes to the queue of the
	// requested resource.
	TableRequestMask = QueCvt | HeadQue | DeadlockFlags
	// TableConversionMask selects the flags that the host's lock table passes to its queue for a
	// non-blocking conversion.
	TableConversionMask = QueCvt | DeadlockFlags
	// TableGrantMask selects the flags that the host's lock table passes to its queue for a lock
	// that never waits there. Such a lock is either granted immediately or restored after a reload.
	TableGrantMask = DeadlockFlags
	// IntentMask selects the flags that a request passes on to its intents on the resource's
	// ancestors. The host's lock table and the Acquire command use the same mask.
	IntentMask = DeadlockFlags
	// AcquireMask selects the flags that an Acquire command carries for the requested resource.
	AcquireMask = QueCvt | HeadQue | DeadlockFlags
)

// These masks select the request flags that the replicated state uses. They are part of the format
// level, because they determine how a command is applied and what a snapshot contains. Changing one
// requires a new level, and older levels must keep using the old mask.
const (
	// StateRequestMask selects the flags passed from an Acquire command to the state's queue.
	StateRequestMask = NoQueue | QueCvt | HeadQue | AlternateFlags
	// StateWaitMask selects the flags that the replicated state keeps for a waiting request. These
	// flags are saved in snapshots.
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

// Errors returned by [Flags.Check].
var (
	ErrMode     = errors.New("no such lock mode")
	ErrFlag     = errors.New("no such request flag")
	ErrExpedite = errors.New("expedite is for new requests in mode NL only, and not with noqueue")
	ErrQueCvt   = errors.New("quecvt is only for conversions to a mode that the current one does not cover")
)

// Check returns an error if the flags are invalid for a conversion between the given modes. For a
// new request, pass None as the old mode. The queue itself does not call Check.
//
// The rules are those of set_lock_args, validate_lock_args and __quecvt_compat_matrix in Linux's
// fs/dlm/lock.c.
func (f Flags) Check(from, to Mode) error {
	switch {
	case !to.Valid() || int(from) >= modeCount:
		return ErrMode
	case f&^allFlags != 0:
		return ErrFlag
	case f&Expedite != 0 && !f.allowsExpedite(from, to):
		return ErrExpedite
	case f&QueCvt != 0 && (from == None || from.Covers(to)):
		return ErrQueCvt
	}
	return nil
}

// allowsExpedite reports whether a request is for a new NL lock, without QueCvt or NoQueue.
func (f Flags) allowsExpedite(from, to Mode) bool {
	return from == None && to == NL && f&(QueCvt|NoQueue) == 0
}
