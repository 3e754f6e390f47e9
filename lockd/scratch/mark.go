// Package scratch defines the extended attribute by which a host tells the others that a file is
// the open scratch file of a program, such as an editor's swap file. Package fs sets it; see
// scratch_files.go there.
//
// The attribute has the host's session, and the file's number and name. It counts only while that
// session has a lock on the file, so one that a crash, a rename or a copy leaves behind means
// nothing.
package scratch

import (
	"strconv"
	"strings"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// Xattr is the name of the attribute.
const Xattr = "user.lockfs-scratch"

// A Mark is the content of the attribute.
type Mark struct {
	Session uint64
	// IsLent means that the program's descriptor may have given its lock up for a while.
	IsLent bool
}

// Encode returns the attribute's value for the file n.
func (m Mark) Encode(n *state.Node) []byte {
	use := "held"
	if m.IsLent {
		use = "lent"
	}
	return []byte(strconv.FormatUint(m.Session, 10) + " " + use + " " + identityOf(n))
}

func identityOf(n *state.Node) string { return strconv.FormatUint(n.Ino, 10) + " " + n.Name }

// MarkOf returns the mark of n, if it has one that counts.
func MarkOf(v *state.View, n *state.Node) (_ Mark, isMarked bool) {
	value, ok := n.Xattr(Xattr)
	if !ok {
		return Mark{}, false
	}
	words := strings.SplitN(string(value), " ", 3)
	session, err := strconv.ParseUint(words[0], 10, 64)
	if err != nil || len(words) < 3 || words[2] != identityOf(n) || v.HostLock(n.Ino, session) == queue.None {
		return Mark{}, false
	}
	return Mark{Session: session, IsLent: words[1] == "lent"}, true
}

// IsMarked reports whether n has a mark that counts.
func IsMarked(v *state.View, n *state.Node) bool {
	_, isMarked := MarkOf(v, n)
	return isMarked
}
