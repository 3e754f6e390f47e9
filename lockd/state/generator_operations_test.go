package state

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// operationKinds lists the functions that draw a random operation. Each appears as many times as
// its weight, so that some are picked more often. The functions may change g.sender.
var operationKinds = func() (kinds []func(*commandGenerator) proto.Message) {
	for _, k := range []struct {
		weight int
		draw   func(*commandGenerator) proto.Message
	}{
		{10, (*commandGenerator).randomAcquire},
		{7, (*commandGenerator).randomLockAnswer},
		{6, (*commandGenerator).randomMake},
		{5, (*commandGenerator).randomRemoval},
		{5, (*commandGenerator).randomAttribute},
		{3, (*commandGenerator).randomValue},
		{4, (*commandGenerator).randomMembership},
		{8, (*commandGenerator).randomRangeOperation},
		{7, (*commandGenerator).randomReport},
		{3, (*commandGenerator).randomConfirm},
		{5, (*commandGenerator).randomPersistence},
		{3, (*commandGenerator).randomKeeperOperation},
		{7, (*commandGenerator).randomLeaderOperation},
		{2, (*commandGenerator).randomRareOperation},
	} {
		for range k.weight {
			kinds = append(kinds, k.draw)
		}
	}
	return kinds
}()

func (g *commandGenerator) randomOperation() proto.Message { return pick(g, operationKinds...)(g) }

// randomLeaderOperation generates a command that belongs to no session, such as one that the leader
// proposes.
func (g *commandGenerator) randomLeaderOperation() proto.Message {
	session := g.sender
	g.sender = 0
	switch kind := g.draw(9); {
	case kind == 9 || g.state.cur.sessions.Len() < 3:
		return &statepb.OpenSession{Host: string(g.name()), Nonce: g.number(3), Ttl: int64(g.number(3)) * 1e9}
	case kind >= 7:
		return &statepb.EndSession{Session: session, RenewedIndex: g.state.cur.index - g.number(1), Reason: statepb.EndReason(g.draw(2))}
	case kind >= 4 && g.state.cur.HasTimedLocks() && !g.chance():
		return &statepb.AdvanceClock{From: int64(g.state.cur.clock) - pick[int64](g, 0, 0, 0, 1e9), By: pick[int64](g, 1, 1e9, 20e9, 60e9)}
	case kind >= 4:
		return &statepb.Barrier{}
	}
	op := &statepb.Renew{Renewals: []*statepb.Renewal{{Session: session, Stamp: g.time}}, Clock: g.number(7) / 7, Now: g.time}
	if g.state.cur.HasRelays() && g.chance() {
		op.Batch, op.AllUpTo, op.Except, op.Sessions = 1, g.randomSession(), []uint64{session}, []uint64{g.randomSession()}
	}
	return op
}

func (g *commandGenerator) randomRareOperation() proto.Message {
	switch g.draw(6) {
	case 0:
		return &statepb.SetHost{Id: string(g.name()), Name: string(g.name()), Address: string(g.name()), Durable: g.chance(),
			Transient: g.state.cur.HasTransientHosts() && g.chance()}
	case 1:
		return &statepb.RemoveHost{Id: string(g.name()), Absent: g.state.cur.HasTransientHosts() && g.chance()}
	case 2:
		return &statepb.Watch{Inos: slices.Compact([]uint64{g.randomNode(), g.randomNode()})}
	case 3:
		return &statepb.Tell{Lost: g.number(1), Told: []*statepb.Told{{Event: g.small(6), Ino: g.randomNode(), Mode: g.randomMode(), Comm: g.name()}}}
	case 4:
		return &statepb.Format{Uid: g.small(2)}
	}
	return pick(g,
		&statepb.SetLimits{Nodes: 5 + g.number(10), Depth: 2 + g.number(4), Bytes: 10 + g.number(60)},
		&statepb.SetLimits{HostLocks: 3 + g.number(20), Ranges: 4 + g.number(9), Sessions: 3 + g.number(3)},
		&statepb.SetLimits{UserNodes: 1 + g.number(4), UserBytes: 1 + g.number(30)},
		&statepb.SetLimits{ValueLen: 1 + g.number(9), XattrLen: 1 + g.number(5), XattrsLen: 20 + g.number(40)},
		DefaultLimits().toProto())
}

func (g *commandGenerator) randomMake() proto.Message {
	op := &statepb.Make{Parent: g.randomDirectory(), Name: g.name(), Uid: g.small(2)}
	switch n := g.state.cur.Node(g.randomNode()); {
	case n == nil || !g.state.cur.HasLinks() || !g.chance():
		op.Dir, op.Lock, op.Perm = g.oneIn(3), g.chance(), pick[uint32](g, 0o644, 0o1777, 0o600|KeyHint)
		if g.state.cur.HasKeyFiles() {
			op.KeyFile, op.KeepsFile = g.oneIn(3), g.chance()
		}
	case g.chance():
		op.Target = g.name()
	case g.chance():
		op.Link = n.Ino
	default:
		op.Parent, op.Link = n.Parent, n.Ino
	}
	return op
}

func (g *commandGenerator) randomMembership() proto.Message {
	v := &g.state.cur
	if !v.HasMembers() {
		return g.randomValue()
	}
	parent, name := g.randomEntry()
	if files := slices.Collect(v.MemberFiles()); len(files) > 0 && g.oneIn(2) {
		n := pick(g, files...)
		parent, name = n.Parent, []byte(n.Name)
	}
	var ino uint64
	if n := v.Lookup(parent, string(name)); n != nil {
		ino = n.Ino
	}

	switch g.draw(7) {
	case 5:
		return &statepb.Unregister{Parent: parent, Name: name, Id: g.number(1)}
	case 6:
		return &statepb.SetXattr{Ino: ino, Name: []byte(XattrMaintenance), Value: g.name()}
	case 7:
		return &statepb.RemoveXattr{Ino: ino, Name: []byte(XattrMaintenance)}
	}
	return &statepb.Register{
		Parent: parent, Name: name, Ino: ino, Uid: g.small(2), Id: g.number(1), Health: pick[uint32](g, 0, 0, 0, 1, 2),
		Value: g.name(), Holder: &statepb.Holder{Pid: g.small(2)}, ReplacesValue: g.chance(),
	}
}

func (g *commandGenerator) randomRemoval() proto.Message {
	parent, name := g.randomEntry()
	n := g.state.cur.Lookup(parent, string(name))
	if g.oneIn(2) {
		return &statepb.Remove{Parent: parent, Name: name, Dir: (n != nil && n.Dir) != g.oneIn(8), Posix: g.oneIn(2), Drop: g.chance()}
	}
	newParent, newName := g.randomEntry()
	return &statepb.Rename{
		Parent: parent, Name: name, NewParent: newParent, NewName: newName, Noreplace: g.chance(), Posix: g.oneIn(2), Drop: g.chance(),
		LocksNewParent: g.state.Level() >= 4 && g.chance(),
	}
}

func (g *commandGenerator) randomAttribute() proto.Message {
	ino, holdsLock := pick(g, g.busyNode(), g.randomNode()), g.state.Level() >= 4 && g.oneIn(2)
	name := pick(g, XattrLockDelay, XattrLockDelay, XattrEphemeral, XattrReaderLocks, XattrSlots, XattrFence, XattrJob)
	value := pick(g, "1", "1", "0", "20")
	if name == XattrEphemeral && g.state.cur.HasKeyFiles() && g.chance() {
		name, value = pick(g, XattrEphemeral, XattrKeyNames), pick(g, EphemeralKeys, "1")
	}
	if name == XattrFence {
		value = pick(g, "kill", "reset")
		g.sendAsHolder(ino)
	}
	switch g.draw(7) {
	case 5:
		return &statepb.SetAttr{Ino: ino, Atime: new(g.time), Mtime: new(int64(g.number(9))), ByWriter: holdsLock}
	case 6:
		return &statepb.SetAttr{Ino: ino, Perm: new(g.small(0o7777)), Uid: new(g.small(2)), Gid: new(uint32(0))}
	case 7:
		return &statepb.RemoveXattr{Ino: ino, Name: []byte(name), HoldsLock: holdsLock}
	}
	return &statepb.SetXattr{Ino: ino, Name: []byte(name), Value: []byte(value), HoldsLock: holdsLock}
}

// sendAsHolder sets g.sender to the session with the strongest lock on a node, and returns that
// lock's mode.
func (g *commandGenerator) sendAsHolder(ino uint64) (mode queue.Mode) {
	for h := range g.state.cur.HostLocks(ino) {
		if h.Session != OrphanHolder && h.Mode > mode {
			g.sender, mode = h.Session, h.Mode
		}
	}
	return mode
}

func (g *commandGenerator) randomValue() proto.Message {
	ino := pick(g, g.busyNode(), g.randomNode())
	g.sendAsHolder(ino)
	n := g.state.cur.Node(ino)
	if n != nil && n.Dir && g.state.cur.HasUpdates() {
		return &statepb.Update{Dir: ino, Uid: g.small(2), Files: []*statepb.FileUpdate{g.randomFileUpdate(ino), g.randomFileUpdate(ino)}}
	}
	op := &statepb.Commit{Ino: ino, Posix: g.chance()}
	if g.state.cur.HasKeyFiles() {
		if n != nil && g.oneIn(2) && (n.IsTermValue || g.chance()) {
			return &statepb.EndTerm{Ino: ino}
		}
		op.OfKey, op.OfTerm = g.oneIn(2), g.oneIn(2)
	}
	if g.chance() {
		op.Mtime = new(g.time)
	}
	if n != nil {
		op.BaseGeneration = n.Generation
	}
	switch g.draw(5) {
	case 0:
		op.Change = &statepb.Commit_Whole{Whole: g.name()}
	case 1:
		op.Change = &statepb.Commit_Write{Write: &statepb.Write{Offset: g.number(9), Bytes: g.name()}}
	case 2:
		op.Change = &statepb.Commit_Truncate{Truncate: g.number(9)}
	case 3:
		op.Change = &statepb.Commit_Append{Append: g.name()}
	case 4:
		return &statepb.Invalidate{Ino: ino}
	}
	return op
}

func (g *commandGenerator) randomFileUpdate(dir uint64) *statepb.FileUpdate {
	f := &statepb.FileUpdate{Name: g.name(), Value: pick(g, g.name(), g.name(), nil)}
	if n := g.state.cur.Lookup(dir, string(f.Name)); n != nil {
		f.Ino, f.Generation = n.Ino, pick(g, nil, new(n.Generation))
	}
	return f
}

func (g *commandGenerator) randomAcquire() proto.Message {
	op := &statepb.Acquire{Pid: g.small(2), Comm: g.name()}
	flags := pick(g, 0, 0, 0, 0, queue.NoQueue, queue.Try, queue.Try, queue.HeadQue, queue.QueCvt, queue.AltPR, queue.AltCW|queue.AltPR, queue.Expedite)
	addStep := func(ino uint64, want queue.Mode) {
		keep := g.state.cur.HostLock(ino, g.sender)
		if g.chance() {
			keep = queue.Meet(keep, queue.Mode(g.randomMode()))
		}
		op.Steps = append(op.Steps, &statepb.Step{Ino: ino, Keep: uint32(keep), Want: uint32(queue.Join(want, keep)), Flags: uint32(flags), Convert: g.chance()})
	}
	ino, want := g.busyNode(), pick(g, queue.EX, queue.NL+queue.Mode(g.draw(5)))
	if g.oneIn(2) { // include the intents, as a real host would
		path := g.state.cur.Ancestors(nil, ino)
		for _, dir := range path[:max(len(path)-1, 0)] {
			addStep(dir, want.Intent())
		}
	}
	addStep(ino, want)
	return op
}

// randomLockAnswer generates a command that acts on an existing lock or request, such as a release,
// a cancellation or a reply to a recall.
func (g *commandGenerator) randomLockAnswer() proto.Message {
	ino, waiter := g.busyNode(), g.sender
	switch g.draw(7) {
	case 0:
		return &statepb.Cancel{Ino: ino}
	case 1:
		return &statepb.AskInUse{Ino: ino}
	case 2:
		g.sendAsHolder(ino)
		return &statepb.InUse{Ino: ino, Waiter: waiter}
	case 3:
		g.sendAsHolder(ino)
		return &statepb.SetRemovable{Ino: ino, Removable: !g.chance()}
	case 4, 5:
		g.sendAsHolder(ino)
	}
	return &statepb.Release{Ino: ino, Keep: g.randomMode() * g.small(1)}
}

func (g *commandGenerator) randomRangeOperation() proto.Message {
	ino, owner, start := g.busyNode(), g.number(2), g.number(9)
	end, limit := start+g.number(5), uint64(0)
	if g.state.cur.HasUserLimits() && g.oneIn(8) {
		limit = 2 + g.number(3)
	}
	switch g.draw(7) {
	case 5, 6:
		return &statepb.RangeUnlock{Ino: ino, Owner: owner, Start: start, End: end, All: g.chance(), UserLimit: limit}
	case 7:
		return &statepb.RangeCancel{Id: g.number(5), Ino: ino * g.number(1)}
	}
	return &statepb.RangeLock{
		Ino: ino, Owner: owner, Pid: uint32(owner), Uid: g.small(1), Write: !g.chance(), Start: start, End: end, Id: 1 + g.number(4),
		Wait: !g.chance(), Ofd: g.chance(), UserLimit: limit,
	}
}

// randomReport draws a report of the locks and waits of a few processes.
func (g *commandGenerator) randomReport() proto.Message {
	op := &statepb.Report{}
	for range 1 + g.draw(2) {
		p := &statepb.Reported{
			Ino: g.busyNode(), Id: 1 + g.number(4), Kind: uint32(pick(g, ReportHeld, ReportHeld, ReportWait, ReportWait, ReportConversion, ReportRange)),
			Mode: pick(g, uint32(queue.EX), 1+g.small(5)), Tgid: g.small(2), Uid: g.small(1), First: g.chance(), Rank: int64(g.number(3)),
			Range: 1 + g.number(4), Comm: g.name(), Flags: uint32(pick(g, 0, 0, 0, 0, 0, 0, queue.NoDlckBlk, queue.NoDlckWt)),
		}
		if p.At = p.Ino; g.chance() {
			p.At = pick(g, append(g.state.cur.Ancestors(nil, p.Ino), g.busyNode())...)
		}
		if g.chance() {
			p.Holds = []*statepb.ReportKey{g.randomReportKey()}
		}
		if g.chance() {
			p.Stalls = []*statepb.ReportKey{g.randomReportKey()}
		}
		op.Set = append(op.Set, p)
	}
	if g.chance() {
		op.Gone = []*statepb.ReportKey{g.randomReportKey()}
	}
	return op
}

// randomReportKey draws a report key, usually that of an existing report from the sender.
func (g *commandGenerator) randomReportKey() *statepb.ReportKey {
	k := ReportKey{Ino: g.busyNode(), Session: g.sender, ID: 1 + g.number(4)}
	if r := g.state.cur.reports.Next(k); r != nil {
		k = r.ReportKey
	}
	return &statepb.ReportKey{Ino: k.Ino, Id: k.ID}
}

func (g *commandGenerator) randomConfirm() proto.Message {
	op := &statepb.Confirm{Stuck: !g.oneIn(3), Wrong: g.chance(), FreeLinks: g.number(3)}
	if list := g.state.cur.suspicions; len(list) > 0 {
		x := pick(g, list...)
		op.Suspicion, op.Round, g.sender = x.ID, x.Round, pick(g, append(x.sessions(), g.sender)...)
	}
	return op
}

func (g *commandGenerator) randomKeeperOperation() proto.Message {
	g.noteEnded()
	ino := g.randomNode()
	if unlinked := g.state.cur.unlinked.Keys(); len(unlinked) > 0 && !g.chance() {
		ino = pick(g, unlinked...)
	}
	switch {
	case g.oneIn(2):
		return &statepb.Forget{Ino: ino}
	case len(g.ended) == 0 || g.chance():
		return &statepb.Keep{Ino: ino}
	}
	e := pick(g, g.ended...)
	return &statepb.Keep{Ino: e.node.Ino, Ended: CopyDeletedFile(e.node, e.index)}
}

func (g *commandGenerator) randomTerms() *statepb.Terms {
	return &statepb.Terms{Time: pick[int64](g, 1e9, 1e9, 5e9, 0), Note: g.name(), Key: pick[uint64](g, 0, 0, 1, 2)}
}

func (g *commandGenerator) randomPersistence() proto.Message {
	v := &g.state.cur
	all, id, holder := slices.Collect(v.AllPersistentLocks()), 1+g.small(2), &statepb.Holder{Uid: g.small(1)}
	if len(all) == 0 || g.oneIn(3) {
		op := &statepb.Persist{Ino: g.busyNode(), Id: id, Holder: holder}
		op.Mode = uint32(queue.Meet(g.sendAsHolder(op.Ino), pick(g, queue.EX, queue.Mode(g.randomMode()))))
		if v.HasUserLimits() && g.chance() {
			op.Limit, op.UserLimit = g.number(3), g.number(2)
		}
		if v.HasTimedLocks() && !g.chance() {
			op.Terms = g.randomTerms()
		}
		return op
	}
	p := pick(g, all...)
	key := p.Key()
	if v.HasTimedLocks() {
		switch g.draw(8) {
		case 6:
			key = g.number(2)
		case 7:
			if !p.IsOrphan() {
				g.sender = p.Session
			}
			return &statepb.Persist{Ino: p.Ino, Id: uint32(p.ID), Mode: uint32(p.Mode), Holder: holder, Terms: g.randomTerms()}
		case 8:
			return &statepb.RevokeKey{Ino: p.Ino, Session: p.Session, Id: p.ID, Reason: g.name(), Force: g.chance()}
		}
	}
	if !p.IsOrphan() {
		g.sender = p.Session
	}
	switch ends := g.chance(); {
	case p.IsOrphan() && ends:
		return &statepb.RevokeOrphanLock{Ino: p.Ino, OrphanId: p.ID}
	case p.IsOrphan():
		return &statepb.Adopt{Path: v.Ancestors(nil, p.Ino), OrphanId: p.ID, Mode: uint32(p.Mode), Id: id, Holder: holder, Key: key}
	case ends:
		return &statepb.EndPersistence{Ino: p.Ino, Id: uint32(p.ID)}
	}
	return &statepb.LeaveLock{Ino: p.Ino, Id: uint32(p.ID)}
}
