package state

import (
	"math"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Limits are the limits of the cluster. They are part of the state, so they are the same on every
// host. A SetLimits command changes them; existing data that exceeds a new limit stays.
type Limits struct {
	NameLen   uint64 // bytes in a name
	Depth     uint64 // components in a path; the root has depth 0
	ValueLen  uint64 // bytes in a value
	Nodes     uint64 // files and directories, unlinked files and the root included
	Bytes     uint64 // total of all values and attributes
	XattrLen  uint64 // bytes in one extended attribute's value
	XattrsLen uint64 // bytes in all of a node's extended attributes, names included
	Sessions  uint64
	// Ranges limits how many byte ranges a session may hold or wait for. A new lock needs capacity
	// for two ranges, because it may split an existing one.
	Ranges    uint64
	HostLocks uint64 // host locks per session, held or awaited
	UserNodes uint64 // nodes per non-root user; 0: no per-user limit
	UserBytes uint64 // bytes per non-root user; 0: no per-user limit
}

// NoUserLimit removes the UserNodes or UserBytes limit in a SetLimits command. A special value is
// needed because 0 leaves a limit unchanged.
const NoUserLimit uint64 = math.MaxUint64

// DefaultLimits returns the limits of a new cluster. The session limit increases with the format
// level; see [View.HasRelays].
func DefaultLimits() Limits {
	return Limits{
		NameLen: 255, Depth: 64, ValueLen: 256 << 10, Nodes: 1 << 20, Bytes: 1 << 30,
		XattrLen: 4 << 10, XattrsLen: 16 << 10, Sessions: 1024, Ranges: 1 << 16, HostLocks: 1 << 20,
	}
}

// These are the highest values to which the cluster's configurable Limits can be set, because the
// protocol and the snapshot format depend on them. A SetLimits command that exceeds one is refused.
const (
	maxNameLen  = 255
	maxDepth    = 1024
	maxValueLen = 4 << 20
	maxXattrLen = 64 << 10 // as XATTR_SIZE_MAX
	maxSessions = 1 << 14
)

// merge returns l with the non-zero fields of op applied, and reports whether the result is within
// the upper bounds.
func (l Limits) merge(op *statepb.SetLimits) (Limits, bool) {
	set := func(to *uint64, v uint64) {
		if v != 0 {
			*to = v
		}
	}
	set(&l.NameLen, op.NameLen)
	set(&l.Depth, op.Depth)
	set(&l.ValueLen, op.ValueLen)
	set(&l.Nodes, op.Nodes)
	set(&l.Bytes, op.Bytes)
	set(&l.XattrLen, op.XattrLen)
	set(&l.XattrsLen, op.XattrsLen)
	set(&l.Sessions, op.Sessions)
	set(&l.Ranges, op.Ranges)
	set(&l.HostLocks, op.HostLocks)
	set(&l.UserNodes, op.UserNodes)
	set(&l.UserBytes, op.UserBytes)
	if l.UserNodes == NoUserLimit {
		l.UserNodes = 0
	}
	if l.UserBytes == NoUserLimit {
		l.UserBytes = 0
	}
	return l, l.isWithinUpperBounds()
}

func (l Limits) isWithinUpperBounds() bool {
	return l.NameLen <= maxNameLen && l.Depth <= maxDepth && l.ValueLen <= maxValueLen &&
		l.XattrLen <= maxXattrLen && l.XattrsLen <= maxXattrLen && l.Sessions <= maxSessions
}

// toProto returns the limits as a snapshot stores them.
func (l Limits) toProto() *statepb.SetLimits {
	return &statepb.SetLimits{
		NameLen: l.NameLen, Depth: l.Depth, ValueLen: l.ValueLen, Nodes: l.Nodes, Bytes: l.Bytes, XattrLen: l.XattrLen,
		XattrsLen: l.XattrsLen, Sessions: l.Sessions, Ranges: l.Ranges, HostLocks: l.HostLocks, UserNodes: l.UserNodes, UserBytes: l.UserBytes,
	}
}

func (s *State) setLimits(op *statepb.SetLimits) Code {
	l, ok := s.cur.limits.merge(op)
	if !ok {
		s.emit(Change{Kind: LimitsSet, Code: Invalid})
		return Invalid
	}
	s.cur.limits = l
	s.emit(Change{Kind: LimitsSet})
	return OK
}

// liftSessionLimit raises the session limit to its maximum, because a cluster with relays can have
// many more hosts. It does nothing if the limit has been changed from its default.
func (s *State) liftSessionLimit() {
	if s.cur.limits.Sessions == DefaultLimits().Sessions {
		s.cur.limits.Sessions = maxSessions
	}
}
