// This file removes and renames nodes and changes their fences, through nodeChanger.

package lockd

import "github.com/lockfs/lockfs/lockd/state/statepb"

// Remove removes a name from a directory. It returns ErrBusy if a process on any host is using a
// lock on the node, or if a local process is waiting for one. Locks that other hosts have merely
// cached are recalled, which may take up to a second. Removing a non-empty directory always fails
// with state.NotEmpty, whatever is locked below it.
//
// If op.Posix is set, local locks do not prevent the removal of a file. The same is true of remote
// locks that have Lock.OutlivesName set. op.Posix is ignored if [state.View.LocksProtectName] is
// true for the node.
func (h *Host) Remove(c *Call, op *statepb.Remove) (Result, error) {
	return h.nodeChanger.remove(c, op)
}

// Rename moves a name, replacing the target if it exists. Like Remove, it returns ErrBusy if a lock
// is in use on the target, the source, or anything below the source.
//
// If op.Posix is set, locks on this host move with their files and do not prevent the rename.
// Rename still returns ErrBusy if the source is itself a directory and is locked. It also does so
// if a moved lock would conflict with a lock on one of its new ancestors. The target is treated as
// in Remove. op.Posix is ignored if [state.View.ForbidsPosixRename] is true.
//
// A fenced node cannot be moved below a directory that is locked in PR, PW or EX.
func (h *Host) Rename(c *Call, op *statepb.Rename) (Result, error) {
	return h.nodeChanger.rename(c, op, nil)
}

// RenameHeld is like Rename, but the caller holds l on the source. If the file stays in its
// directory, l does not prevent the rename, and remains the lock of that file.
func (h *Host) RenameHeld(c *Call, op *statepb.Rename, l *Lock) (Result, error) {
	return h.nodeChanger.rename(c, op, l)
}

// ChangeFence executes a command that sets or removes a node's state.XattrFence attribute. It
// returns ErrBusy if the node or a descendant is locked, or if an ancestor is locked in PR, PW or
// EX.
func (h *Host) ChangeFence(c *Call, ino uint64, cmd *statepb.Command) error {
	return h.nodeChanger.changeFence(c, ino, cmd)
}
