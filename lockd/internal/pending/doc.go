// Package pending holds the commands of one session that the replicated state has not answered yet.
// It numbers them, packs them into log entries, and decides when the next entry may be proposed and
// which commands must be proposed again.
//
//	Add ──► waiting ── TakeForEntry, EncodeEntry ──► proposed ── TakeAnswered ──► Command.Finish
//	           ▲                                     │
//	           └──────────── ResendAll ──────────────┘  a proposal failed, or the state
//	                                                    reported a gap in the numbers
//
// The state applies the commands of a session in the order of their numbers, and each number once.
// So it is harmless to propose a command twice, and after a failure a [Queue] proposes everything
// again that is not answered.
//
// The package is pure: package lockd locks its mutex around each call, gives the entries to the log
// and waits for the pauses.
package pending
