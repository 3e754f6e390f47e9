// Package keys tracks keys: the ephemeral files that lock requests create.
// [Reservations] keeps a busy key from starving a distant host, and [Unlocked] finds the keys whose
// lock was never granted.
//
// Both only follow the log and answer questions. Neither can affect safety, and a reload may forget
// them. They are not safe for concurrent use.
package keys
