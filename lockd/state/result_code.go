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
	// the node is locked or awaited, or a NOQUEUE request cannot be granted at once
	Busy
	// other hosts have locks here, perhaps only cached ones; these were recalled, so try again
	Recalling
	NoSpace // the limit of nodes or bytes of the cluster is reached
	TooBig  // the value or attribute exceeds its limit
	// the value has another generation, the name leads to another node, or (posix) to a slot
	Stale
	NotHolder   // the session does not hold the lock that the command needs
	NoSession   // the session does not exist or has ended
	Invalid     // the command or the value of an attribute is not valid
	NameTooLong // the name exceeds its limit
	TooDeep     // the path exceeds its limit
	NoAttr      // the attribute does not exist
	// lockfs uses the name itself: .lockfs in the root and, if View.ReservesLockName, .lock
	Reserved
	Loop // a directory cannot move below itself
	// the limit of sessions, or of the locks and waits of one session, is reached
	TooMany
	// the request would close a cycle of byte-range waits, or persistent locks would exclude each
	// other
	Deadlock
	OverQuota      // the owner of the file has reached its own limit of nodes or bytes
	NotOwnedByRoot // a node with a fence must belong to root
	IsSymlink      // the node is a symbolic link
	OtherDirectory // the names of a file must be in one directory
	TooManyNames   // the file has MaxNames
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

// String returns the code in words.
func (c Code) String() string {
	if c < numCodes {
		return codeNames[c]
	}
	return "code " + strconv.Itoa(int(c))
}

// Error returns the code in words. OK and Waiting are not errors; [Code.Err] returns nil for them.
func (c Code) Error() string { return c.String() }

// Err returns nil for OK and Waiting, otherwise the code.
func (c Code) Err() error {
	if c <= Waiting {
		return nil
	}
	return c
}
