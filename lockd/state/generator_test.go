package state

import (
	"maps"
	"math"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// newCommand wraps an operation message in a Command.
func newCommand(op any) *statepb.Command {
	c, m := new(statepb.Command), op.(proto.Message).ProtoReflect()
	c.ProtoReflect().Set(operationFields[m.Descriptor()], protoreflect.ValueOfMessage(m))
	return c
}

// operationFields maps each operation's message type to its field in Command.
var operationFields = func() map[protoreflect.Descriptor]protoreflect.FieldDescriptor {
	fields := map[protoreflect.Descriptor]protoreflect.FieldDescriptor{}
	for i := range operationField.Fields().Len() {
		f := operationField.Fields().Get(i)
		fields[f.Message()] = f
	}
	return fields
}()

// commandGenerator generates random commands. It uses three hosts, few names and short durations,
// so that the commands often succeed. See generator_operations_test.go for the individual commands,
// and generator_crowds_test.go for the bulk commands that build up crowds.
type commandGenerator struct {
	draw      func(most int) int // returns a number from 0 to most
	state     *State
	lastLevel uint32 // some entries raise the format level up to this one
	hasCrowds bool   // some entries have hundreds of commands or reports

	commands []*statepb.Command // the entry being built
	lastSeqs map[uint64]uint64  // the last sequence number of each session in this entry
	sender   uint64             // session of the command being drawn
	time     int64
	ended    []deletedNode // deleted files, as hosts remember them
}

// drawnByRapid returns a source of random numbers that is backed by rapid, so that failures can be
// shrunk. It draws each number bit by bit, because rapid's ranges are biased toward small numbers.
func drawnByRapid(t *rapid.T) func(int) int {
	bit := rapid.Bool()
	return func(most int) (n int) {
		for rest := most; rest > 0; rest >>= 1 {
			if n <<= 1; bit.Draw(t, "bit") {
				n++
			}
		}
		return n % (most + 1)
	}
}

// drawEntry draws the commands of the entry with this index. Each of the first three entries also
// opens a session.
func (g *commandGenerator) drawEntry(index uint64) []*statepb.Command {
	g.commands, g.lastSeqs = nil, map[uint64]uint64{}
	if index <= 3 {
		g.add(0, &statepb.OpenSession{Host: string(rune('a' + index)), Nonce: 9})
	}
	if g.hasCrowds && g.oneIn(12) {
		g.addCrowd()
	}
	for range 1 + g.number(3) {
		g.addCommand()
	}
	if level := g.state.Level(); level < g.lastLevel && g.oneIn(30) {
		g.add(0, &statepb.RaiseLevel{Level: level + uint32(g.number(int(g.lastLevel-level)))})
	}
	return g.commands
}

// noteEnded remembers recently deleted files in g.ended, so that later commands can try to recreate
// them. The state cannot supply them later, because it lists only the deletions of the current
// batch.
func (g *commandGenerator) noteEnded() {
	for _, ino := range slices.Sorted(maps.Keys(g.state.cur.deletedNodes)) {
		if e := g.state.cur.deletedNodes[ino]; !slices.Contains(g.ended, e) && len(g.ended) < 16 {
			g.ended = append(g.ended, e)
		}
	}
}

// add appends a command with the session's next sequence number. Session 0 means no session.
func (g *commandGenerator) add(session uint64, op any) *statepb.Command {
	c := newCommand(op)
	if c.TimeUnixNs = g.time; levelOf(c) > g.state.Level() {
		c.Op = &statepb.Command_Barrier{Barrier: &statepb.Barrier{}}
	}
	if confirm := c.GetConfirm(); confirm != nil && !g.state.cur.BoundsEntryWork() {
		confirm.FreeLinks = 0 // levelOf does not check this field; real hosts do
	}
	if x := g.state.cur.findSession(session); x != nil {
		g.lastSeqs[session] = max(g.lastSeqs[session], x.Seq) + 1
		c.Session, c.Seq = session, g.lastSeqs[session]
	}
	g.commands = append(g.commands, c)
	return c
}

// addCommand adds one random command, occasionally with a field or sequence number that no real
// host would send.
func (g *commandGenerator) addCommand() {
	g.sender = g.randomSession()
	g.time += int64(g.number(2)) * 1e9
	op := g.randomOperation()
	if g.oneIn(8) {
		g.distort(op.ProtoReflect())
	}
	c := g.add(g.sender, op)
	if g.chance() { // simulate a host whose clock is behind
		c.TimeUnixNs -= 5e9
	}
	if c.Session != 0 && g.oneIn(20) {
		g.lastSeqs[c.Session]--
		c.Seq += 2*g.number(1) - 1
	}
}

// distort sets one random field of m, or of a nested message, to an extreme value.
func (g *commandGenerator) distort(m protoreflect.Message) {
	fields := m.Descriptor().Fields()
	if fields.Len() == 0 {
		return
	}
	switch f := fields.Get(g.draw(fields.Len() - 1)); {
	case f.IsList():
		g.distortList(f, m.Mutable(f).List())
	case f.Message() == nil:
		m.Set(f, g.extremeValue(f))
	case g.chance():
		m.Clear(f)
	default:
		g.distort(m.Mutable(f).Message())
	}
}

func (g *commandGenerator) distortList(f protoreflect.FieldDescriptor, list protoreflect.List) {
	switch {
	case f.Message() == nil:
		list.Append(g.extremeValue(f))
	case list.Len() == 0:
		list.AppendMutable()
	case g.chance():
		list.Truncate(0)
	case g.chance():
		for range pick(g, 1, 1, 1, 1100) {
			list.Append(list.Get(0))
		}
	default:
		g.distort(list.Get(g.draw(list.Len() - 1)).Message())
	}
}

func (g *commandGenerator) extremeValue(f protoreflect.FieldDescriptor) protoreflect.Value {
	n := pick(g, 0, 1, g.number(20), g.randomNode(), g.randomSession(), 255, 1<<16, 1<<31, math.MaxUint32, MaxOffset, MaxOffset+1,
		math.MaxUint64-1, math.MaxUint64)
	text := pick(g, "", ".", "..", ".lock", ".lockfs", "a/b", "\x00", "a@ex", "user.", XattrPrefix+"x", strings.Repeat("x", pick(g, 65, 256, 5000)))
	switch f.Kind() {
	case protoreflect.BoolKind:
		return protoreflect.ValueOf(g.oneIn(2))
	case protoreflect.EnumKind:
		return protoreflect.ValueOfEnum(protoreflect.EnumNumber(g.draw(f.Enum().Values().Len() - 1)))
	case protoreflect.StringKind:
		return protoreflect.ValueOf(text)
	case protoreflect.BytesKind:
		return protoreflect.ValueOf([]byte(text))
	case protoreflect.Uint32Kind:
		return protoreflect.ValueOf(uint32(n))
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return protoreflect.ValueOf(n)
	}
	return protoreflect.ValueOf(int64(n))
}

func (g *commandGenerator) number(most int) uint64 { return uint64(g.draw(most)) }
func (g *commandGenerator) small(most int) uint32  { return uint32(g.draw(most)) }

// oneIn returns true with probability 1/n. When a failing input is minimized, random draws shrink
// toward 0. A draw of 0 therefore gives false, the common case.
func (g *commandGenerator) oneIn(n int) bool { return g.draw(n-1) == n-1 }
func (g *commandGenerator) chance() bool     { return g.oneIn(4) }

func pick[T any](g *commandGenerator, list ...T) T { return list[g.draw(len(list)-1)] }

func (g *commandGenerator) name() []byte       { return []byte{byte('a' + g.draw(3))} }
func (g *commandGenerator) randomMode() uint32 { return g.small(int(queue.EX)) }

func (g *commandGenerator) randomSession() uint64 {
	if g.state.cur.sessions.Len() == 0 {
		return 0
	}
	return pick(g, g.state.cur.sessions.Keys()...)
}

// randomNode draws an inode number, usually that of an existing node.
func (g *commandGenerator) randomNode() uint64 {
	if g.oneIn(8) {
		return g.number(int(g.state.cur.nextIno))
	}
	return g.earlyNode(40)
}

// busyNode draws one of the few oldest nodes, so that requests contend for the same locks.
func (g *commandGenerator) busyNode() uint64 { return g.earlyNode(pick(g, 2, 2, 2, 6)) }

// earlyNode returns a random node among those with the lowest inode numbers. The argument is the
// highest position that it may pick, counting from 0.
func (g *commandGenerator) earlyNode(most int) (ino uint64) {
	before := g.draw(min(most, g.state.cur.nodes.Len()-1))
	for ino = range g.state.cur.nodes.Scan {
		if before--; before < 0 {
			break
		}
	}
	return ino
}

// randomDirectory draws an inode number, usually that of a directory.
func (g *commandGenerator) randomDirectory() uint64 {
	n := g.state.cur.Node(g.earlyNode(40))
	if n.Dir || g.oneIn(8) {
		return n.Ino
	}
	return n.Parent
}

// randomEntry draws a directory and a name in it. The name usually refers to an existing node.
func (g *commandGenerator) randomEntry() (uint64, []byte) {
	if n := g.state.cur.Node(g.randomNode()); n != nil && n.Parent != 0 && !g.chance() {
		return n.Parent, []byte(pick(g, n.Names()...))
	}
	return g.randomDirectory(), g.name()
}
