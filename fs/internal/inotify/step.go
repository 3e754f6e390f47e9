package inotify

// Name is a name in a directory. In a [Move], the zero Name stands for an unwatched location.
type Name struct {
	Parent uint64
	Name   string
}

func (n Name) isNone() bool { return n == Name{} }

// Entry identifies the node that a name refers to. The zero Entry means no node.
type Entry struct {
	Ino     uint64
	Dir     bool
	Symlink bool // set only for a DeleteSelf
}

func (e Entry) isNone() bool { return e.Ino == 0 }

// Kind determines which inotify events a [Step] emits.
type Kind uint8

const (
	Create     Kind = iota // IN_CREATE for Name
	Delete                 // IN_DELETE for Name
	Move                   // IN_MOVED_FROM for Name and IN_MOVED_TO for To
	DeleteSelf             // IN_DELETE_SELF for the node, which no longer has a name
	// Touch emits the events in Step.Events for a node. They are emitted under Step.Name or, if
	// that field is unset, under the node's current name.
	Touch
	// TouchLink emits the events in Step.Events under another name of a file that has several hard
	// links. Only the watchers of that name's directory receive them.
	TouchLink
)

// Events is a set of inotify events for a node. The values must not change, because they are stored
// in a [Handover].
type Events uint8

const (
	Modify     Events = 1 << iota // IN_MODIFY
	Attrib                        // IN_ATTRIB
	CloseWrite                    // IN_OPEN and IN_CLOSE_WRITE
	// MoveSelf emits IN_MOVE_SELF and IN_ATTRIB for a file, but only IN_ATTRIB for a directory. A
	// directory gets IN_MOVE_SELF from its Move step instead; see Emitter.movesActualDir.
	MoveSelf
	LinkCount // IN_ATTRIB for the file's own watchers only
)

// Step is a single change whose inotify events are emitted together.
type Step struct {
	Kind     Kind
	Name, To Name
	Entry    Entry
	Events   Events // for Touch and TouchLink
	Replaces bool   // for Move: the rename overwrote an existing node
}

func (s *Step) isDirMove() bool { return s.Kind == Move && s.Entry.Dir }

// hasName reports whether n is the step's name or, for a Move, its new name.
func (s *Step) hasName(n Name) bool { return s.Name == n || s.To == n }

// addsName reports whether the step creates n or renames a node to n.
func (s *Step) addsName(n Name) bool {
	switch s.Kind {
	case Create:
		return s.Name == n
	case Move:
		return s.To == n
	default:
		return false
	}
}

// removesName reports whether the step deletes n or renames a node away from n.
func (s *Step) removesName(n Name) bool { return (s.Kind == Delete || s.Kind == Move) && s.Name == n }

// withoutName returns a copy of s that emits no inotify events for the name n, or false if no
// events would remain. A Move keeps the event for its other name, and a Touch keeps the events for
// its node's own watchers.
func (s Step) withoutName(n Name) (Step, bool) {
	switch {
	case s.Kind == Move && s.To == n:
		return Step{Kind: Delete, Name: s.Name, Entry: s.Entry}, !s.Name.isNone()
	case s.Kind == Move, s.Kind == Touch:
		s.Name = Name{}
		return s, true
	}
	return s, false
}
