package cluster

import "github.com/lockfs/lockfs/cluster/storage"

// A voter's clone shares the original's vote, so during a partition each of them can complete a
// quorum. A host cannot tell whether it was cloned or moved, because both change the machine's UUID
// and its address. If the UUID and the address have both changed, the host stays out of Raft until
// a leader has admitted it. That requires a quorum without this host, and the host's earlier
// session must have ended (join_clone.go).
//
// One change alone is routine: DHCP changes addresses, and some clouds change UUIDs.

// MovedAlways is the value of Config.Moved that disables the protection against clones.
const MovedAlways = "always"

// mayBeClone reports whether both this host's machine UUID and its address have changed since it
// last ran, without an operator confirming the move.
func (n *Node) mayBeClone() bool {
	c := n.config
	was := n.Identity()
	hasNewMachine := c.Machine != "" && was.Machine != "" && c.Machine != was.Machine
	hasMoved := hasNewMachine && n.roster.book.Own != was.Address
	isConfirmed := c.Moved == MovedAlways || c.Moved == c.Machine
	return hasMoved && c.Handover == nil && !isConfirmed
}

// reviewMove decides whether a host that seems to have moved to another machine may take part in
// Raft yet. It must be called after raft has loaded its configuration.
//
// Such a host could be a copy of a voter that is still running, so it normally waits until a leader
// admits it. Clusters with one or two voters are exempt, because they need every voter to elect a
// leader in the first place.
func (n *Node) reviewMove() {
	// A sole voter has no other host to confirm its move, and two voters cannot form two quorums.
	if voters := len(n.roster.voters()); voters == 1 || voters == 2 {
		n.isMoveUnconfirmed.Store(false)
	}
	if n.isMoveUnconfirmed.Load() {
		n.log.Info("this host has a new address and a new machine UUID, so it does not vote until a leader admits it", "uuid", n.config.Machine)
	}
}

// confirmMachine lets this host take part in Raft once it is known not to be a copy of another
// host. It also saves the current machine UUID and address, so that the next startup can detect a
// move to another machine.
func (r *roster) confirmMachine() {
	err := r.data.UpdateIdentity(func(id *storage.Identity) { id.Machine, id.Address = r.config.Machine, r.book.Own })
	if err != nil {
		r.log.Warn("cannot record this machine's UUID", "err", err)
	}
	r.isMoveUnconfirmed.Store(false)
}

// IsMoveUnconfirmed reports whether this host stays out of Raft because its machine UUID and
// address have both changed. Such a host may have been copied rather than moved, in which case the
// original could still be voting.
func (h *localHost) IsMoveUnconfirmed() bool { return h.isMoveUnconfirmed.Load() }
