package sim

import (
	"fmt"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// linkFile adds a hard link to a file. The file may be locked, or may have moved by the time the
// command is applied.
func (p *proc) linkFile(n *state.Node) {
	s := p.h.s
	if n.Dir || n.Name == "slow" || len(n.Links) >= 2 {
		return
	}
	op := &statepb.Make{Parent: n.Parent, Name: fmt.Appendf(nil, "n%d", s.rng.IntN(30)), Link: n.Ino}
	p.propose(&statepb.Command{Op: &statepb.Command_Make{Make: op}}, func(c state.Change, known bool) {
		if c.Code == state.OK && known {
			s.Links++
		}
	})
}

// randomName returns one of the names of a node.
func (p *proc) randomName(n *state.Node) []byte {
	if len(n.Links) == 0 {
		return []byte(n.Name)
	}
	return []byte(n.Names()[p.h.s.rng.IntN(1+len(n.Links))])
}

// noteLinkRemoval handles the removal of a hard link. It fails the test if another host removed the
// link while a local lock was protecting the file's name.
func (h *host) noteLinkRemoval(c *state.Change) {
	h.s.LinkRemovals++
	if c.Session != h.session {
		h.checkOutlivesName(c.Ino)
	}
}
