package state

import (
	"strconv"
	"strings"
)

// These extended attributes change how the state treats a node. Unsupported names that start with
// XattrPrefix are refused.
const (
	XattrPrefix = "user.lockfs."
	// XattrEphemeral is "0", "1" or EphemeralKeys on a directory. With "1", each file in it is
	// removed when its last lock is released; see key_file.go.
	XattrEphemeral = "user.lockfs.ephemeral"
	XattrKeyNames  = "user.lockfs.keynames"  // "0" or "1" on a directory, see [Node.ChecksKeyNames]
	XattrLockDelay = "user.lockfs.lockdelay" // seconds, 0 to 60, see lock_delay.go
	// XattrSlots is the number of slots in a directory for `lockfs run --slots`, from 1 to 1<<20.
	XattrSlots = "user.lockfs.slots"

	XattrReaderLocks = "user.lockfs.readerlocks" // "0" or "1", see [View.AllowsReaderLocks]
	XattrFence       = "user.lockfs.fence"       // "kill", "reset" or FenceOptOut, see [View.FenceOf]
)

// EphemeralKeys is the value of XattrEphemeral on a directory that a package has set up for key
// files. It does not change what the state does with any file.
const EphemeralKeys = "keys"

// XattrRule describes one supported extended attribute whose name starts with XattrPrefix.
type XattrRule struct {
	IsRootOnly bool // only root may set or remove it; otherwise the owner of the node may, too

	level   uint32 // the first format level at which a node can have it
	isValid func(n *Node, value []byte) bool
}

// xattrRules lists every supported attribute whose name starts with XattrPrefix. A new attribute
// must be assigned the newest format level, because older versions reject attributes that they do
// not know.
var xattrRules = map[string]XattrRule{
	XattrEphemeral: {level: FirstLevel, isValid: func(n *Node, value []byte) bool {
		return n.Dir && (isZeroOrOne(value) || string(value) == EphemeralKeys)
	}},
	XattrKeyNames: {level: KeyFileLevel, isValid: func(n *Node, value []byte) bool {
		return n.Dir && isZeroOrOne(value)
	}},
	XattrMaintenance: {level: KeyFileLevel, isValid: func(n *Node, _ []byte) bool {
		return !n.Dir && !n.Symlink
	}},
	XattrLockDelay: {level: FirstLevel, isValid: func(_ *Node, value []byte) bool {
		_, ok := parseNumber(value, maxLockDelaySeconds)
		return ok
	}},
	XattrSlots: {level: FirstLevel, isValid: func(n *Node, value []byte) bool {
		count, ok := parseNumber(value, maxSlots)
		return n.Dir && ok && count > 0
	}},
	XattrReaderLocks: {level: 4, isValid: func(_ *Node, value []byte) bool {
		return isZeroOrOne(value)
	}},
	// Only root may set a fence, because it causes other users' processes to be killed.
	XattrFence: {level: 4, IsRootOnly: true, isValid: func(_ *Node, value []byte) bool {
		return parseFence(value) != NoFence || string(value) == FenceOptOut
	}},
}

const (
	maxLockDelaySeconds = 60
	maxSlots            = 1 << 20
)

// FindXattrRule returns the rule for an attribute whose name starts with XattrPrefix. ok is false
// if the attribute is not supported.
func FindXattrRule(name string) (rule XattrRule, ok bool) {
	rule, ok = xattrRules[name]
	return rule, ok
}

// LevelPermitsXattr reports whether the format level is high enough for an extended attribute
// with the given value.
//
// Below that level, SetXattr fails with Invalid, just as it does on older versions that do not know
// the attribute. Because all hosts agree on that result, levelOf need not check attribute names.
func (v *View) LevelPermitsXattr(name string, value []byte) bool {
	if name == XattrEphemeral && string(value) == EphemeralKeys {
		return v.HasKeyFiles()
	}
	if name == XattrFence && string(value) == FenceOptOut {
		return v.level >= fenceOptOutLevel
	}
	return xattrRules[name].level <= v.level
}

// checkXattr reports whether an extended attribute is valid for the node. An attribute whose name
// starts with XattrPrefix must be listed in xattrRules and satisfy its rule. Any other attribute is
// valid.
func checkXattr(n *Node, name string, value []byte) bool {
	if rule, ok := xattrRules[name]; ok {
		return rule.isValid(n, value)
	}
	return !strings.HasPrefix(name, XattrPrefix)
}

func isZeroOrOne(value []byte) bool { return string(value) == "0" || string(value) == "1" }

// parseNumber parses a plain decimal number and reports whether it is at most limit.
func parseNumber(v []byte, limit uint64) (uint64, bool) {
	if len(v) == 0 || len(v) > 10 || v[0] == '+' || v[0] == '-' {
		return 0, false
	}
	n, err := strconv.ParseUint(string(v), 10, 64)
	return n, err == nil && n <= limit
}
