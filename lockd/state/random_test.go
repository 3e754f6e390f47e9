package state

import (
	"bytes"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// newCommand returns a command with the operation.
func newCommand(op any) *statepb.Command {
	c := new(statepb.Command)
	switch op := op.(type) {
	case *statepb.Format:
		c.Op = &statepb.Command_Format{Format: op}
	case *statepb.OpenSession:
		c.Op = &statepb.Command_OpenSession{OpenSession: op}
	case *statepb.EndSession:
		c.Op = &statepb.Command_EndSession{EndSession: op}
	case *statepb.Renew:
		c.Op = &statepb.Command_Renew{Renew: op}
	case *statepb.Watch:
		c.Op = &statepb.Command_Watch{Watch: op}
	case *statepb.Tell:
		c.Op = &statepb.Command_Tell{Tell: op}
	case *statepb.Barrier:
		c.Op = &statepb.Command_Barrier{Barrier: op}
	case *statepb.SetLimits:
		c.Op = &statepb.Command_SetLimits{SetLimits: op}
	case *statepb.Make:
		c.Op = &statepb.Command_Make{Make: op}
	case *statepb.Remove:
		c.Op = &statepb.Command_Remove{Remove: op}
	case *statepb.Rename:
		c.Op = &statepb.Command_Rename{Rename: op}
	case *statepb.SetAttr:
		c.Op = &statepb.Command_SetAttr{SetAttr: op}
	case *statepb.SetXattr:
		c.Op = &statepb.Command_SetXattr{SetXattr: op}
	case *statepb.RemoveXattr:
		c.Op = &statepb.Command_RemoveXattr{RemoveXattr: op}
	case *statepb.Forget:
		c.Op = &statepb.Command_Forget{Forget: op}
	case *statepb.Keep:
		c.Op = &statepb.Command_Keep{Keep: op}
	case *statepb.SetRemovable:
		c.Op = &statepb.Command_SetRemovable{SetRemovable: op}
	case *statepb.Acquire:
		c.Op = &statepb.Command_Acquire{Acquire: op}
	case *statepb.Release:
		c.Op = &statepb.Command_Release{Release: op}
	case *statepb.Cancel:
		c.Op = &statepb.Command_Cancel{Cancel: op}
	case *statepb.AskInUse:
		c.Op = &statepb.Command_AskInUse{AskInUse: op}
	case *statepb.InUse:
		c.Op = &statepb.Command_InUse{InUse: op}
	case *statepb.Commit:
		c.Op = &statepb.Command_Commit{Commit: op}
	case *statepb.Invalidate:
		c.Op = &statepb.Command_Invalidate{Invalidate: op}
	case *statepb.RangeLock:
		c.Op = &statepb.Command_RangeLock{RangeLock: op}
	case *statepb.RangeUnlock:
		c.Op = &statepb.Command_RangeUnlock{RangeUnlock: op}
	case *statepb.RangeCancel:
		c.Op = &statepb.Command_RangeCancel{RangeCancel: op}
	case *statepb.SetHost:
		c.Op = &statepb.Command_SetHost{SetHost: op}
	case *statepb.RemoveHost:
		c.Op = &statepb.Command_RemoveHost{RemoveHost: op}
	case *statepb.RaiseLevel:
		c.Op = &statepb.Command_RaiseLevel{RaiseLevel: op}
	case *statepb.Report:
		c.Op = &statepb.Command_Report{Report: op}
	case *statepb.Confirm:
		c.Op = &statepb.Command_Confirm{Confirm: op}
	case *statepb.Persist:
		c.Op = &statepb.Command_Persist{Persist: op}
	case *statepb.EndPersistence:
		c.Op = &statepb.Command_EndPersistence{EndPersistence: op}
	case *statepb.LeaveLock:
		c.Op = &statepb.Command_LeaveLock{LeaveLock: op}
	case *statepb.Adopt:
		c.Op = &statepb.Command_Adopt{Adopt: op}
	case *statepb.RevokeOrphanLock:
		c.Op = &statepb.Command_RevokeOrphanLock{RevokeOrphanLock: op}
	case *statepb.Update:
		c.Op = &statepb.Command_Update{Update: op}
	default:
		panic("no such operation")
	}
	return c
}

// commandGenerator draws random commands that often succeed, for three hosts, a few names and short
// times.
type commandGenerator struct {
	t        *rapid.T
	state    *State
	lastSeqs map[uint64]uint64 // the last sequence number of each session in this entry
	sender   uint64            // of the current command
	time     int64
	raises   bool // some entries raise the format level

	ended []endedNode // as hosts have them
}

// drawEntry draws the commands of the entry with this index. Each of the first three entries also
// opens a session.
func (g *commandGenerator) drawEntry(index uint64) []*statepb.Command {
	g.lastSeqs = map[uint64]uint64{}
	ended := g.state.View().ended
	for _, ino := range slices.Sorted(maps.Keys(ended)) {
		g.ended = append(g.ended, ended[ino])
	}
	var cmds []*statepb.Command
	if index <= 3 {
		cmds = append(cmds, newCommand(&statepb.OpenSession{Host: string(rune('a' + index)), Nonce: 9}))
	}
	if g.raises && g.number("raise", 60) == 0 {
		cmds = append(cmds, newCommand(&statepb.RaiseLevel{Level: NewestLevel}))
	}
	for range 1 + g.number("commands", 3) {
		cmds = append(cmds, g.command())
	}
	return cmds
}

func (g *commandGenerator) number(label string, most int) uint64 {
	return uint64(rapid.IntRange(0, most).Draw(g.t, label))
}

// uniformNumber draws a number with so many bits, each value with the same probability. (IntRange
// mostly draws small ones.)
func (g *commandGenerator) uniformNumber(label string, bits int) (n int) {
	for _, bit := range rapid.SliceOfN(rapid.Bool(), bits, bits).Draw(g.t, label) {
		n <<= 1
		if bit {
			n++
		}
	}
	return n
}

func (g *commandGenerator) chance(label string) bool {
	return rapid.IntRange(0, 3).Draw(g.t, label) == 0
}

func (g *commandGenerator) name() []byte {
	return []byte(rapid.SampledFrom([]string{"a", "b", "c", "d"}).Draw(g.t, "name"))
}

func (g *commandGenerator) randomSession() uint64 {
	if g.state.cur.sessions.Len() == 0 {
		return 0
	}
	return rapid.SampledFrom(g.state.cur.sessions.Keys()).Draw(g.t, "session")
}

// randomNode draws an inode number, mostly of an existing node.
func (g *commandGenerator) randomNode() uint64 {
	if g.chance("any") {
		return g.number("ino", int(g.state.cur.nextIno))
	}
	return g.state.cur.nodes.keys()[g.number("node", g.state.cur.nodes.Len()-1)]
}

// busyNode draws one of the first three nodes, so that their locks are contended.
func (g *commandGenerator) busyNode() uint64 {
	return g.state.cur.nodes.keys()[g.number("hot", min(2, g.state.cur.nodes.Len()-1))]
}

// randomEntry draws a directory and a name in it, mostly of an existing node.
func (g *commandGenerator) randomEntry() (uint64, []byte) {
	if n := g.state.cur.Node(g.randomNode()); n != nil && n.Parent != 0 && !g.chance("other") {
		if len(n.Links) > 0 {
			return n.Parent, []byte(rapid.SampledFrom(n.Names()).Draw(g.t, "link"))
		}
		return n.Parent, []byte(n.Name)
	}
	return g.randomNode(), g.name()
}

func (g *commandGenerator) randomMode() uint32 { return uint32(g.number("mode", int(queue.EX))) }

func (g *commandGenerator) command() *statepb.Command {
	g.sender = g.randomSession()
	c := newCommand(g.randomOperation())
	g.time += int64(g.number("time", 2)) * 1e9
	c.TimeUnixNs = g.time
	if g.chance("slow") { // the clock of this host is behind
		c.TimeUnixNs -= 5e9
	}
	switch c.Op.(type) {
	case *statepb.Command_OpenSession, *statepb.Command_EndSession, *statepb.Command_Renew, *statepb.Command_SetHost,
		*statepb.Command_RemoveHost:
		return c
	}
	c.Session = g.sender
	if c.Session == 0 {
		return c
	}
	if g.lastSeqs[c.Session] == 0 {
		g.lastSeqs[c.Session] = g.state.cur.findSession(c.Session).Seq
	}
	c.Seq = g.lastSeqs[c.Session] + 1
	switch g.number("seq", 30) {
	case 0:
		c.Seq--
	case 1:
		c.Seq++
	default:
		g.lastSeqs[c.Session]++
	}
	return c
}

// randomReport draws a report of the locks and waits of two processes.
func (g *commandGenerator) randomReport() *statepb.Report {
	p := &statepb.Reported{
		Ino: g.busyNode(), Id: g.number("id", 5), Kind: uint32(g.number("kind", 4)), Mode: g.randomMode(), Tgid: uint32(g.number("pid", 2)), At: g.busyNode(),
		First: g.chance("first"), Rank: int64(g.number("rank", 3)), Range: g.number("range", 5), Comm: g.name(),
	}
	if g.chance("heir") {
		p.Holds = []*statepb.ReportKey{{Ino: g.busyNode(), Id: g.number("hold", 5)}}
		p.Stalls = []*statepb.ReportKey{{Ino: g.busyNode(), Id: g.number("stall", 5)}}
	}
	op := &statepb.Report{Set: []*statepb.Reported{p}}
	if g.chance("gone") {
		op.Gone = []*statepb.ReportKey{{Ino: g.busyNode(), Id: g.number("gone", 5)}}
	}
	return op
}

func (g *commandGenerator) randomOperation() any {
	if g.state.cur.HasPersistentLocks() && g.chance("persistence") {
		return g.randomPersistence()
	}
	parent, name := g.randomEntry()
	if n := g.state.cur.Lookup(parent, string(name)); n != nil && !n.Dir && g.state.cur.HasLinks() && g.chance("link") {
		if g.chance("symbolic") {
			return &statepb.Make{Parent: parent, Name: g.name(), Target: name}
		}
		return &statepb.Make{Parent: parent, Name: g.name(), Link: n.Ino}
	}
	switch g.uniformNumber("op", 6) {
	case 0:
		return &statepb.OpenSession{Host: string(g.name()), Nonce: g.number("nonce", 3), Ttl: int64(g.number("ttl", 3)) * 1e9}
	case 1:
		if !g.chance("really") {
			return &statepb.Barrier{}
		}
		return &statepb.EndSession{Session: g.randomSession(), RenewedIndex: g.state.cur.index, Reason: statepb.EndReason(g.number("reason", 2))}
	case 2, 3:
		return &statepb.Renew{Renewals: []*statepb.Renewal{{Session: g.randomSession(), Stamp: g.time}}, Clock: g.number("clock", 1), Now: g.time}
	case 4, 5, 6, 7:
		return &statepb.Make{Parent: g.randomNode(), Name: g.name(), Dir: g.chance("dir"), Lock: g.chance("lock")}
	case 8, 9:
		return &statepb.Remove{Parent: parent, Name: name, Dir: g.chance("dir"), Posix: g.chance("posix"), Drop: g.chance("drop")}
	case 10, 11, 12:
		p2, n2 := g.randomEntry()
		return &statepb.Rename{Parent: parent, Name: name, NewParent: p2, NewName: n2, Noreplace: g.chance("noreplace"), Posix: g.chance("posix"), Drop: g.chance("drop")}
	case 13:
		op := &statepb.SetAttr{Ino: g.randomNode()}
		if g.chance("times") {
			op.Atime, op.Mtime = proto.Int64(g.time), proto.Int64(int64(g.number("mtime", 9)))
		} else {
			op.Perm, op.Uid, op.Gid = proto.Uint32(uint32(g.number("perm", 0o7777))), proto.Uint32(uint32(g.number("uid", 2))), proto.Uint32(0)
		}
		return op
	case 14, 15:
		name := rapid.SampledFrom([]string{XattrEphemeral, XattrLockDelay, XattrReaderLocks, XattrSlots, "user.x"}).Draw(g.t, "xattr")
		return &statepb.SetXattr{Ino: g.randomNode(), Name: []byte(name), Value: []byte{byte('0' + g.number("value", 2))}}
	case 16:
		return &statepb.RemoveXattr{Ino: g.randomNode(), Name: []byte(rapid.SampledFrom([]string{XattrEphemeral, XattrSlots}).Draw(g.t, "xattr"))}
	case 17:
		return &statepb.Forget{Ino: g.randomNode()}
	case 18, 19, 20:
		return &statepb.Release{Ino: g.busyNode(), Keep: g.randomMode() * uint32(g.number("some", 1))}
	case 21, 22:
		return &statepb.Cancel{Ino: g.busyNode()}
	case 23, 24:
		if g.state.View().HasAskInUse() && g.chance("ask") {
			return &statepb.AskInUse{Ino: g.busyNode()}
		}
		return &statepb.InUse{Ino: g.busyNode(), Waiter: g.randomSession()}
	case 25, 26:
		ino := g.randomNode()
		op := &statepb.Commit{Ino: ino, Posix: g.chance("posix")}
		if g.chance("mtime") {
			op.Mtime = proto.Int64(g.time)
		}
		if n := g.state.cur.Node(ino); n != nil {
			op.BaseGeneration = n.Generation
		}
		switch g.number("change", 4) {
		case 0:
			op.Change = &statepb.Commit_Whole{Whole: g.name()}
		case 1:
			op.Change = &statepb.Commit_Write{Write: &statepb.Write{Offset: g.number("offset", 9), Bytes: g.name()}}
		case 2:
			op.Change = &statepb.Commit_Truncate{Truncate: g.number("size", 9)}
		case 3:
			op.Change = &statepb.Commit_Append{Append: g.name()}
		}
		return op
	case 27:
		return &statepb.Invalidate{Ino: g.randomNode()}
	case 28, 29, 30, 31, 32:
		start := g.number("start", 9)
		return &statepb.RangeLock{Ino: g.busyNode(), Owner: g.number("owner", 2), Write: !g.chance("read"), Start: start, End: start + g.number("length", 5), Id: g.number("id", 5), Wait: !g.chance("try"), Ofd: g.chance("ofd")}
	case 33, 34, 35:
		start := g.number("start", 9)
		return &statepb.RangeUnlock{Ino: g.busyNode(), Owner: g.number("owner", 2), Start: start, End: start + g.number("length", 5), All: g.chance("all")}
	case 36:
		return &statepb.RangeCancel{Id: g.number("id", 5)}
	case 37:
		return &statepb.SetLimits{Nodes: 5 + g.number("nodes", 10), Depth: 2 + g.number("depth", 4), Bytes: 10 + g.number("bytes", 20), HostLocks: 3 + g.number("locks", 20), Ranges: 4 + g.number("ranges", 9)}
	case 38:
		return &statepb.SetHost{Id: string(g.name()), Name: string(g.name()), Address: string(g.name()), Durable: g.chance("durable")}
	case 39:
		return &statepb.RemoveHost{Id: string(g.name())}
	case 40, 41, 42, 43:
		return g.randomReport()
	case 44, 45:
		op := &statepb.Confirm{Suspicion: g.number("suspicion", 3), Round: g.number("round", 2), Stuck: !g.chance("free")}
		if list := g.state.cur.suspicions; len(list) > 0 {
			op.Suspicion = rapid.SampledFrom(list).Draw(g.t, "suspicion").ID
		}
		return op
	case 46:
		return &statepb.Watch{Inos: slices.Compact([]uint64{g.randomNode(), g.randomNode()})}
	case 47:
		return &statepb.Tell{Lost: g.number("lost", 1), Told: []*statepb.Told{{Event: uint32(g.number("event", 6)), Ino: g.randomNode(), Mode: g.randomMode(), Comm: g.name()}}}
	case 48:
		return &statepb.Format{Uid: uint32(g.number("uid", 2))}
	}
	if g.state.cur.SharesUnlinkedFiles() && g.chance("keeper") {
		return g.randomKeeperOperation()
	}
	op := &statepb.Acquire{Pid: uint32(g.number("pid", 2)), Comm: g.name()}
	for range 1 + g.number("steps", 2) {
		keep, want := queue.Mode(g.randomMode()), queue.Mode(g.randomMode())
		ino := g.busyNode()
		if !g.chance("wild") { // a request that a host could make
			have := g.state.cur.HostLock(ino, g.sender)
			if g.chance("give up") || !have.Covers(keep) {
				keep = have
			}
			want = queue.Join(want, keep)
		}
		flags := []queue.Flags{0, 0, 0, queue.NoQueue, queue.Try, queue.Try, queue.HeadQue, queue.QueCvt, queue.AltPR, queue.AltCW | queue.AltPR, queue.Expedite}
		op.Steps = append(op.Steps, &statepb.Step{
			Ino: ino, Keep: uint32(keep), Want: uint32(want), Flags: uint32(rapid.SampledFrom(flags).Draw(g.t, "flags")), Convert: g.chance("convert"),
		})
	}
	return op
}

// randomKeeperOperation draws one of the commands that exist from format level 2 on.
func (g *commandGenerator) randomKeeperOperation() any {
	if g.chance("allow") {
		return &statepb.SetRemovable{Ino: g.busyNode(), Removable: !g.chance("fixed")}
	}
	if len(g.ended) == 0 || g.chance("alive") {
		return &statepb.Keep{Ino: g.randomNode()}
	}
	e := rapid.SampledFrom(g.ended).Draw(g.t, "ended")
	return &statepb.Keep{Ino: e.node.Ino, Ended: CopyEndedFile(e.node, e.index)}
}

// checkCtimes checks that a node whose value, attributes or place changed has a later Ctime.
func checkCtimes(before, after *View) error {
	return firstError(after.nodes.Scan, func(ino uint64, n *Node) error {
		was := before.Node(ino)
		if was == nil || was == n || was.Ctime < n.Ctime {
			return nil
		}
		same := *was
		same.Invalid = n.Invalid // this flag does not affect the Ctime
		if !reflect.DeepEqual(&same, n) {
			return fmt.Errorf("node %d changed with its ctime at %d, then %d", ino, was.Ctime, n.Ctime)
		}
		return nil
	})
}

// TestRandomHistories applies random commands to two states, one of which is now and then replaced
// by its snapshot. Both must produce the same changes and digests, satisfy the invariants, and
// leave earlier views unchanged.
func TestRandomHistories(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s, replica := New(), New()
		g := &commandGenerator{t: t, state: s, raises: true}
		steps := rapid.SampledFrom([]int{maxWorkSteps, stepChange}).Draw(t, "steps")
		s.SetStepsPerEntry(steps)
		var old *View
		var oldDigest [32]byte
		generations := pathGenerations{}
		for index := uint64(1); index <= 60; index++ {
			cmds := g.drawEntry(index)
			entry := EncodeEntry(cmds)
			before := s.View()
			changes, err := s.Apply(index, entry)
			if err != nil {
				t.Fatal(err)
			}
			replica.SetStepsPerEntry(steps)
			again, err := replica.Apply(index, entry)
			if err != nil {
				t.Fatal(err)
			}
			if !slices.Equal(changes, again) {
				t.Fatalf("%v\nchanges   %v\nreplica's %v", cmds, changes, again)
			}
			if err := s.Check(); err != nil {
				t.Fatalf("%v: %v", cmds, err)
			}
			if err := checkCtimes(before, s.View()); err != nil {
				t.Fatalf("%v: %v", cmds, err)
			}
			if err := generations.check(s.View()); err != nil {
				t.Fatalf("%v: %v", cmds, err)
			}
			if g.chance("view") {
				if old != nil && old.Digest() != oldDigest {
					t.Fatalf("%v: an older view has changed", cmds)
				}
				old = s.View()
				oldDigest = old.Digest()
			}
			if g.chance("snapshot") {
				var snap bytes.Buffer
				if _, err := s.View().WriteTo(&snap); err != nil {
					t.Fatal(err)
				}
				if replica, err = ReadSnapshot(&snap); err != nil {
					t.Fatal(err)
				}
				if s.View().Digest() != replica.View().Digest() {
					t.Fatal("digests differ")
				}
			}
		}
		if s.View().Digest() != replica.View().Digest() {
			t.Fatal("digests differ")
		}
		s.ResetForRestore()
		if err := s.Check(); err != nil {
			t.Fatal(err)
		}
		for h := range s.View().AllHostLocks() {
			if h.Session != OrphanHolder {
				t.Fatal("a lock is left")
			}
		}
		for range s.View().Hosts() {
			t.Fatal("a host is left")
		}
	})
}
