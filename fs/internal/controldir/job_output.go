package controldir

import (
	"github.com/lockfs/lockfs/lockd/job"
	"github.com/lockfs/lockfs/lockd/state"
)

// A job's output can contain secrets, but its file is usually readable by all, and may belong to
// another user. So the daemon records who has stored the output, and shows it only to that user and
// root.

// StampOutput returns the value to store when uid sets the named attribute. It adds the user to a
// job's output, and leaves other attributes alone.
func StampOutput(name string, value []byte, uid uint32) []byte {
	if name != job.OutputAttribute {
		return value
	}
	return job.SetOutputUID(value, uid)
}

// IsHiddenOutput reports whether the named attribute of n is a job's output that uid may not read.
// If the output names no user, because it is malformed or a daemon of version 0.12 has stored it, it
// belongs to the file's owner.
func IsHiddenOutput(n *state.Node, name string, uid uint32) bool {
	if name != job.OutputAttribute || uid == 0 {
		return false
	}
	text, exists := n.Xattr(name)
	if output, err := job.ParseOutput(text); err == nil && output.UID != nil {
		return uid != *output.UID
	}
	return exists && uid != n.UID
}
