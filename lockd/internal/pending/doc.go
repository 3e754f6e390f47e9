// Package pending holds a session's commands until the replicated state has applied them. It
// assigns their sequence numbers, packs them into log entries, and decides when the next entry may
// be proposed and which commands must be proposed again.
//
//	Add ──► waiting ── TakeForEntry, EncodeEntry ──► proposed ── TakeCompleted ──► Command.Finish
//	           ▲                                     │
//	           └──────────── ResendAll ──────────────┘  a proposal failed, or the state
//	                                                    reported a sequence gap
//
// The state applies a session's commands in sequence order, and each at most once. Proposing a
// command twice is therefore harmless, so after a failure a [Queue] simply proposes all pending
// commands again.
//
// The package is pure: package lockd holds its mutex around each call, submits the entries to the
// log, and runs the backoff timer.
package pending
