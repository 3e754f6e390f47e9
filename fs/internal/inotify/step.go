package inotify

// Name is a name in a directory. In a [Move] the zero Name is a place that no program watches.
type Name struct {
	Parent uint64
	Name   string
}

func (n Name) isNone() bool { return n == Name{} }

// Entry is the node that a name leads to. The zero Entry is none.
type Entry struct {
	Ino     uint64
	Dir     bool
	Symlink bool // known only in a DeleteSelf
}

func (e Entry) isNone() bool { return e.Ino == 0 }

// Kind says which events a [Step] raises.
type Kind uint8

const (
	Create     Kind = iota // IN_CREATE of Name
	Delete                 // IN_DELETE of Name
	Move                   // IN_MOVED_FROM of Name and IN_MOVED_TO of To
	DeleteSelf             // IN_DELETE_SELF of the node itself, which has no name
	// Events of the node under Name, or under its present name if Name is zero
	Touch
	// Events of Name, a further name of a file, for the watchers of its directory alone
	TouchLink
)

// Events is a set of events of a node. The values are part of a [Handover].
type Events uint8

const (
	Modify     Events = 1 << iota // IN_MODIFY
	Attrib                        // IN_ATTRIB
	CloseWrite                    // IN_OPEN and IN_CLOSE_WRITE
	// IN_MOVE_SELF and IN_ATTRIB of a file, IN_ATTRIB of a directory: see Raiser.movesActualDir
	MoveSelf
	LinkCount // IN_ATTRIB for watches on the file alone
)

// Step is one change, which is shown to watchers as a whole.
type Step struct {
	Kind     Kind
	Name, To Name
	Entry    Entry
	Events   Events // of a Touch or TouchLink
	Replaces bool   // of a Move: To led to another node before
}

// addsName reports whether the step gives a name to its node.
func (s *Step) addsName(n Name) bool {
	return s.Kind == Create && s.Name == n || s.Kind == Move && s.To == n
}

// removesName reports whether the step takes a name from its node.
func (s *Step) removesName(n Name) bool { return (s.Kind == Delete || s.Kind == Move) && s.Name == n }

// withoutName returns what is left of the step when its events of the name n are taken out. It returns
// false if nothing is left. The other half of a move stays, and so do the events for watches on a
// node.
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
