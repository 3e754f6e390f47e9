package state

import "strconv"

// Code is the result of a command. It implements error. Only package fs maps codes to errno.
type Code uint8

const (
	OK       Code = iota
	Waiting       // the request waits (Acquire, RangeLock)
	NotFound      // the name, node or wait does not exist
	Exists        // the name or attribute exists already
	NotEmpty      // the directory has entries
	NotDir        // the node is not a directory
	IsDir         // the node is a directory
	// Busy means that the node is locked or being waited for, or that a NOQUEUE request cannot be
	// granted immediately.
	Busy
	// Recalling means that other hosts hold locks on the node, possibly just cached ones. They have
	// been recalled, so the caller should retry.
	Recalling
	NoSpace // the cluster's node or byte limit has been reached
	TooBig  // the value or attribute exceeds its limit
	// Stale means that the command was based on outdated information. For example, the value's
	// generation has changed, or the name refers to a different node. A Remove or Rename also gets
	// Stale if it asks for POSIX semantics on a node that does not allow them; see
	// [View.LocksProtectName].
	Stale
	NotHolder   // the session does not hold the lock that the command needs
	NoSession   // the session does not exist or has ended
	Invalid     // the command or the value of an attribute is not valid
	NameTooLong // the name exceeds its limit
	TooDeep     // the path exceeds its limit
	NoAttr      // the attribute does not exist
	// Reserved means that lockfs uses the name itself. This applies to .lockfs in the root, and
	// also to .lock if View.ReservesLockName is true.
	Reserved
	Loop // a directory cannot move below itself
	// TooMany means that the limit on sessions, or on one session's locks and waits, has been
	// reached.
	TooMany
	// Deadlock means that the request would complete a cycle of byte-range waits. It is also
	// returned if a lock cannot be made persistent because it conflicts with another persistent
	// lock of the same session. As orphan locks, the two would block each other.
	Deadlock
	OverQuota      // the file's owner has reached their node or byte limit
	NotOwnedByRoot // a node with a fence must belong to root
	IsSymlink      // the node is a symbolic link
	OtherDirectory // the names of a file must be in one directory
	TooManyNames   // the file already has MaxNames hard links
	numCodes
)

var codeNames = [numCodes]string{
	OK: "ok", Waiting: "waiting", NotFound: "not found", Exists: "exists", NotEmpty: "not empty",
	NotDir: "not a directory", IsDir: "is a directory", Busy: "busy", Recalling: "recalling", NoSpace: "no space",
	TooBig: "too big", Stale: "stale", NotHolder: "not the holder", NoSession: "session ended", Invalid: "invalid",
	NameTooLong: "name too long", TooDeep: "path too deep", NoAttr: "no such attribute", Reserved: "reserved name",
	Loop: "directory into itself", TooMany: "too many", Deadlock: "deadlock", OverQuota: "over quota",
	NotOwnedByRoot: "not of root", IsSymlink: "is a symbolic link", OtherDirectory: "other directory", TooManyNames: "too many names",
}

func (c Code) String() string {
	if c < numCodes {
		return codeNames[c]
	}
	return "code " + strconv.Itoa(int(c))
}

// Error describes the code. OK and Waiting are not errors; [Code.Err] returns nil for them.
func (c Code) Error() string { return c.String() }

// Err returns nil if c is OK or Waiting. Otherwise it returns c as an error.
func (c Code) Err() error {
	if c <= Waiting {
		return nil
	}
	return c
}
