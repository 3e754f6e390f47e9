// Package search finds the processes that the default fence must terminate for a set of grants.
//
//	/proc ──► descriptors ── kcmp(2) ──► descriptions ── fence table ──► holders ──► targets
//
// /proc shows which file a descriptor refers to, but not whether it carries the lock. A waiter has
// the same file open as the holder. The search therefore groups the descriptors by their open file
// descriptions (descriptions.go), and matches those with the open files in the fence table (match.go).
// The processes that share the holder's description are its holders. targets.go decides which of
// them, and of their descendants, are spared.
//
// A description that has outlived its opener is recognized by its heirs. The kernel tells the daemon
// of every close and waits for the reply, so the daemon can record the children of an exiting process
// before they are reparented. That record needs no daemon later, unlike a question through ioctl(2).
//
// A search never waits long for a mount, so it works while the daemon is stopped or dead, and while
// a process has a descriptor on a hung file system.
package search
