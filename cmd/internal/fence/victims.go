// This file predicts whom the default fence would terminate, with the guard's own search.

package fence

import (
	"os"

	"github.com/lockfs/lockfs/cmd/internal/fence/search"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/boottime"
	"github.com/lockfs/lockfs/lockd/fencetable"
)

// FindVictims implements lockd.DefaultGuard. It leaves out the holders on a mount that has ended,
// because finding them takes calls that could reach this daemon's own mount.
func (c *Client) FindVictims(ino uint64) (victims lockd.Victims) {
	g := c.defaultGuard
	var held, lost []fencetable.Copy[fencetable.Grant]
	for grant := range fencetable.All[fencetable.Grant](g.table) {
		switch {
		case grant.Data.Ino != ino:
		case grant.Flags.Has(fencetable.Due | fencetable.Terminating):
			victims.IsTerminating = true
			lost = append(lost, grant.Copy)
		case grant.Flags.Has(fencetable.Lost):
			lost = append(lost, grant.Copy)
		case grant.Flags.Has(fencetable.Held):
			grant.Data.LostAt = boottime.Now()
			held = append(held, grant.Copy)
		}
	}
	victims.Processes = append(g.listVictims(held, false), g.listVictims(lost, true)...)
	return victims
}

func (g *defaultGuard) listVictims(grants []fencetable.Copy[fencetable.Grant], isLost bool) (victims []lockd.Victim) {
	if len(grants) == 0 {
		return nil
	}
	g.searching.Lock()
	defer g.searching.Unlock()
	g.mu.Lock()
	spared := []uint32{uint32(os.Getpid()), uint32(g.pid)}
	g.mu.Unlock()

	query := search.Query{Table: g.table, Grants: grants, Spared: spared, SkipsEndedMounts: true}
	tree := search.NewVictimTree(spared)
	defer tree.Close()
	for i, targets := range query.Run() {
		tree.Add(grants[i].Data, targets.Holders)
		tree.IncludesShells = tree.IncludesShells || targets.IsSupervised
	}
	tree.SpareDescendants()
	for _, m := range tree.List() {
		victims = append(victims, lockd.Victim{PID: uint32(m.PID), Comm: m.Name, IsLost: isLost})
	}
	return victims
}
