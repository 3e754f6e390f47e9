package client

import "github.com/lockfs/lockfs/fs/ioc"

// Mode is the mode of a lock. PR is a shared lock and EX an exclusive one.
type Mode uint32

// The lock modes, from weakest to strongest. CW and PR are not ordered, and exclude each other.
const (
	NL Mode = iota + 1 // null: excludes nothing
	CR                 // concurrent read: excludes EX
	CW                 // concurrent write: excludes PR, PW, EX
	PR                 // protected read: excludes CW, PW, EX
	PW                 // protected write: excludes all but NL and CR
	EX                 // exclusive: excludes all but NL
)

var modeNames = [ioc.MaxMode + 1]string{"none", "NL", "CR", "CW", "PR", "PW", "EX"}

// String returns the name of the mode.
func (m Mode) String() string {
	if int(m) < len(modeNames) {
		return modeNames[m]
	}
	return "unknown"
}

// covers reports whether a lock in mode m excludes every mode that a lock in mode n excludes.
func (m Mode) covers(n Mode) bool { return m >= n && (m != PR || n != CW) }

func (m Mode) isValid() bool { return NL <= m && m <= EX }

// writes reports whether a holder in mode m may set the value, and has a fencing token.
func (m Mode) writes() bool { return m == PW || m == EX }

// excludes reports whether locks in the modes m and n conflict on the same file.
func (m Mode) excludes(n Mode) bool {
	weaker, stronger := min(m, n), max(m, n)
	switch weaker {
	case CR:
		return stronger == EX
	case CW, PR:
		return stronger != weaker
	default:
		return weaker.writes()
	}
}

// intent returns the mode that a lock in mode m places on the directories above it.
func (m Mode) intent() Mode {
	switch m {
	case CR, PR:
		return CR
	case CW, PW, EX:
		return CW
	default:
		return NL
	}
}
