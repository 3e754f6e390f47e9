// Package follow implements DIR/.lock@nl,follow=SUBJECT, a stream with a directory's values or
// members. It starts with the whole state, and continues with the changes. A program only applies
// its lines to a map, so all rules about outages are here and in lockd/state/member.go. The manual's
// protocol.md describes the format.
//
//	log entry ──► Hub ──── marks names ────► Stream ──► READ
//	lock notice ──► notice.Subscription ───────┘ │
//	                                             └─ list: what the reader has, and what to keep
//
// A stream queues no events. It remembers which names have changed, and looks at them when it is
// read, all in one view. So it cannot overflow, never shows half of a log entry, and costs little
// for one change in a large directory.
//
// A stream of values shows the steps in which an editor saves a file as one change; see edits.go.
package follow
