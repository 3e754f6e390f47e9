package state

import (
	"bytes"
	"fmt"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// A crowd is a command generator that makes many processes or files do the same thing. This
// exhausts an entry's step budget, and exercises long cycles, long queues and the state's size
// limits.
type crowd struct {
	*commandGenerator
	size     int
	sessions []uint64 // members are assigned to these sessions round-robin
	first    uint64   // first process and report ID; crowds may overlap
	uid      uint32
}

func (g *commandGenerator) addCrowd() {
	c := crowd{commandGenerator: g, size: pick(g, 2, 3, 5, 5, 20, 20, 20, 70), first: 10 + 1000*g.number(2), uid: g.small(2)}
	if g.oneIn(40) {
		c.size = pick(g, 300, 300, 1100, maxFileRanges+1)
	}
	for range 1 + g.draw(2) {
		c.sessions = append(c.sessions, g.randomSession())
	}
	pick(g, crowd.addFiles, crowd.addDirectory, crowd.addRing, crowd.addRing, crowd.addQueue, crowd.addHeirs, crowd.addRanges,
		crowd.addAnswers, crowd.addBarriers, crowd.addHosts)(c)
}

func (c crowd) session(i int) uint64 { return c.sessions[i%len(c.sessions)] }

// report returns a report of a lock or wait of the crowd's i-th process.
func (c crowd) report(i int, kind ReportKind, ino uint64, mode queue.Mode) *statepb.Reported {
	process := c.first + uint64(i)
	return &statepb.Reported{
		Ino: ino, At: ino, Id: 4*process + uint64(kind), Kind: uint32(kind), Mode: uint32(mode), Tgid: uint32(process), Uid: c.uid,
		Rank: int64(process), Range: process,
	}
}

// addFiles creates sibling files, nested directories or hard links. It may also lock the files.
func (c crowd) addFiles() {
	parent, kind, link := c.randomDirectory(), c.draw(4), c.busyNode()
	for i := range c.size {
		op := &statepb.Make{Parent: parent, Name: fmt.Append(nil, c.first+uint64(i)), Uid: c.uid, Dir: kind == 2, Lock: kind < 2}
		if kind == 3 {
			op.Parent, op.Link = c.state.cur.Node(link).Parent, link
		}
		c.add(c.session(i), op)
		ino := c.state.cur.nextIno + uint64(i)
		switch kind {
		case 1:
			c.add(c.session(i), &statepb.Persist{Ino: ino, Id: 1, Mode: uint32(queue.EX)})
		case 2:
			parent = ino
		}
	}
}

// addDirectory creates and locks a directory and fills it with values. It may then set a fence on
// the directory or move it.
func (c crowd) addDirectory() {
	parent, name, ino, session := c.randomDirectory(), fmt.Append(nil, "dir", c.state.cur.nextIno), c.state.cur.nextIno, c.session(0)
	c.add(session, &statepb.Make{Parent: parent, Name: name, Dir: true, Lock: true})
	if c.oneIn(2) {
		c.add(session, &statepb.SetXattr{Ino: ino, Name: []byte(XattrFence), Value: []byte("kill"), HoldsLock: true})
	}
	update := &statepb.Update{Dir: ino, Uid: c.uid}
	for i := range c.size {
		update.Files = append(update.Files, &statepb.FileUpdate{Name: fmt.Append(nil, i), Value: bytes.Repeat(c.name(), c.draw(3))})
	}
	if c.chance() {
		c.distort(update.ProtoReflect())
	}
	c.add(session, update)
	c.add(session, pick[any](c.commandGenerator, &statepb.Barrier{}, &statepb.SetAttr{Ino: ino, Uid: new(c.uid)},
		&statepb.RemoveXattr{Ino: ino, Name: []byte(XattrFence), HoldsLock: !c.chance()},
		&statepb.Rename{Parent: parent, Name: name, NewParent: c.randomDirectory(), NewName: c.name()}))
}

// addRing builds a cycle in which each process holds a lock on one node and waits for the next
// node. It either creates the nodes or uses existing ones.
func (c crowd) addRing() {
	nodes := c.state.cur.nodes.Keys()
	if c.oneIn(2) {
		nodes = nil
		for i := range uint64(c.size) {
			nodes = append(nodes, c.state.cur.nextIno+i)
			c.add(c.session(0), &statepb.Make{Parent: Root, Name: fmt.Append(nil, "ring", nodes[i])})
		}
	} else {
		nodes = nodes[c.draw(min(2, len(nodes)-1)):]
		nodes = nodes[:min(len(nodes), pick(c.commandGenerator, c.size, 2, 3))]
	}
	held, waitsAbove := pick(c.commandGenerator, queue.EX, queue.PR), c.chance()
	for i := range c.size {
		wait := c.report(i, ReportWait, nodes[(i+1)%len(nodes)], queue.EX)
		if waitsAbove && i%3 == 0 {
			wait.At = Root
		}
		c.addReports(i, c.report(i, ReportHeld, nodes[i%len(nodes)], held), wait)
	}
}

// addReports adds reports for the crowd's i-th process. If the previous command is a Report from
// the same session, they are merged into it.
func (c crowd) addReports(i int, reports ...*statepb.Reported) {
	if n := len(c.commands); n > 0 && c.commands[n-1].Session == c.session(i) && c.commands[n-1].GetReport() != nil {
		last := c.commands[n-1].GetReport()
		last.Set = append(last.Set, reports...)
	} else {
		c.add(c.session(i), &statepb.Report{Set: reports})
	}
}

// addHeirs adds waiting processes whose reports list many inherited locks.
func (c crowd) addHeirs() {
	ino, other := c.busyNode(), c.busyNode()
	var inherited []*statepb.ReportKey
	for i := range min(c.size, maxListedLocks) {
		lock := c.report(-1, ReportHeld, ino, queue.PR)
		lock.Id = 1<<20 + uint64(i)
		c.addReports(0, lock)
		inherited = append(inherited, &statepb.ReportKey{Ino: ino, Id: lock.Id})
	}
	for i := range min(c.size, 130) {
		wait := c.report(i, ReportWait, pick(c.commandGenerator, other, ino), queue.EX)
		wait.Holds = inherited[i%2:]
		c.addReports(0, wait)
	}
}

// addQueue reports one held lock and one waiting request for each process in the crowd. It picks
// one of four patterns at random:
//
//   - Each process converts its own read lock.
//   - Each process waits for a lock that its parent holds.
//   - Each process waits for the same node, and a single process holds all the locks.
//   - Each process holds a read lock on one node and waits for another node.
func (c crowd) addQueue() {
	ino, other, kind, mode := c.busyNode(), c.busyNode(), c.draw(4), pick(c.commandGenerator, queue.EX, queue.PR, queue.CW)
	for i := range c.size {
		lock, wait := c.report(i, ReportHeld, ino, queue.PR), c.report(i, ReportWait, other, mode)
		switch kind {
		case 0:
			wait = c.report(i, ReportConversion, ino, queue.EX)
			wait.First, wait.Holds = true, []*statepb.ReportKey{{Ino: ino, Id: lock.Id}}
		case 1:
			lock = c.report(-1, ReportHeld, other, queue.EX)
			wait.Stalls = []*statepb.ReportKey{{Ino: other, Id: lock.Id}}
		case 2:
			lock.Ino, lock.Tgid = c.randomNode(), uint32(c.first)
		}
		c.addReports(i, lock, wait)
	}
}

// addRanges makes each process lock one byte, and possibly wait for the next process's byte or for
// the whole file.
func (c crowd) addRanges() {
	ino, kind, isOFD := c.busyNode(), c.draw(2), c.oneIn(2)
	lock := func(i int, start, end uint64) {
		process := c.first + uint64(i)
		c.add(c.session(i), &statepb.RangeLock{
			Ino: ino, Owner: process, Pid: uint32(process), Uid: c.uid, Write: true, Start: start, End: end, Id: process, Wait: true, Ofd: isOFD,
		})
	}
	for i := range c.size {
		lock(i, uint64(2*i), uint64(2*i))
	}
	for i := range min(c.size, 300) * min(kind, 1) {
		if next := uint64(2 * ((i + 1) % c.size)); kind == 1 {
			lock(i, next, next)
		} else {
			lock(i, 0, MaxOffset)
		}
		c.addReports(i, c.report(i, ReportRange, ino, queue.EX))
	}
}

// addAnswers generates the hosts' replies to the oldest suspicions. It picks one reply at random,
// such as a confirmation, and uses it for all of them.
func (c crowd) addAnswers() {
	isStuck, isWrong, list := c.oneIn(2), c.chance(), c.state.cur.suspicions
	for _, x := range list[:min(c.size, len(list))] {
		for _, session := range x.sessions() {
			c.add(session, &statepb.Confirm{Suspicion: x.ID, Round: x.Round, Stuck: isStuck, Wrong: isWrong})
		}
	}
}

// addBarriers adds a Barrier command, which the leader uses to continue deferred deadlock searches.
func (c crowd) addBarriers() { c.add(0, &statepb.Barrier{}) }

// addHosts generates commands that make all existing sessions request one lock, followed by
// commands that add more hosts and sessions.
func (c crowd) addHosts() {
	ino, mode := c.busyNode(), pick(c.commandGenerator, queue.EX, queue.PR, queue.CR)
	for _, session := range c.state.cur.sessions.Keys() {
		keep := c.state.cur.HostLock(ino, session)
		c.add(session, &statepb.Acquire{Steps: []*statepb.Step{{Ino: ino, Keep: uint32(keep), Want: uint32(queue.Join(keep, mode))}}})
	}
	for i := range c.size {
		name := fmt.Sprint("crowd", i)
		if c.add(0, &statepb.SetHost{Id: name, Name: name}); i < 20 {
			c.add(0, &statepb.OpenSession{Host: name})
		}
	}
}
