package queue

// Mode is one of the six VMS lock modes, or None. The constants are in the order of the VMS manual.
// That is not a total order by strength, because neither CW nor PR is stronger than the other; use
// [Mode.Covers] to compare modes.
type Mode uint8

const (
	None Mode = iota // no lock
	NL               // null: keeps the resource, excludes no other lock
	CR               // concurrent read: reads while others write
	CW               // concurrent write: writes while others read and write, unprotected
	PR               // protected read: the shared lock, no writers
	PW               // protected write: the update lock, one writer, CR readers
	EX               // exclusive
)

// modeCount is the number of values of Mode, including None.
const modeCount = int(EX) + 1

// compatibleModes is the compatibility matrix of OpenVMS (Programming Concepts, table
// "Compatibility of Lock Modes") and of Linux fs/dlm/lock.c (__dlm_compat_matrix). It is symmetric.
// The value None, meaning no lock, conflicts with nothing.
var compatibleModes = [modeCount][modeCount]bool{
	//     None  NL    CR     CW     PR     PW     EX
	None: {true, true, true, true, true, true, true},
	NL:   {true, true, true, true, true, true, true},
	CR:   {true, true, true, true, true, true, false},
	CW:   {true, true, true, true, false, false, false},
	PR:   {true, true, true, false, true, false, false},
	PW:   {true, true, true, false, false, false, false},
	EX:   {true, true, false, false, false, false, false},
}

// coveredModes[m][n] is true if m is at least as strong as n: it permits everything that n permits
// and excludes everything that n excludes. CW and PR do not cover each other.
var coveredModes = [modeCount][modeCount]bool{
	//     None  NL     CR     CW     PR     PW     EX
	None: {true, false, false, false, false, false, false},
	NL:   {true, true, false, false, false, false, false},
	CR:   {true, true, true, false, false, false, false},
	CW:   {true, true, true, true, false, false, false},
	PR:   {true, true, true, false, true, false, false},
	PW:   {true, true, true, true, true, true, false},
	EX:   {true, true, true, true, true, true, true},
}

// joinedModes[m][n] is the weakest mode that covers m and n.
var joinedModes = [modeCount][modeCount]Mode{
	//     None NL  CR  CW  PR  PW  EX
	None: {None, NL, CR, CW, PR, PW, EX},
	NL:   {NL, NL, CR, CW, PR, PW, EX},
	CR:   {CR, CR, CR, CW, PR, PW, EX},
	CW:   {CW, CW, CW, CW, PW, PW, EX},
	PR:   {PR, PR, PR, PW, PR, PW, EX},
	PW:   {PW, PW, PW, PW, PW, PW, EX},
	EX:   {EX, EX, EX, EX, EX, EX, EX},
}

// intentModes maps a mode to the intent that it needs on every ancestor.
var intentModes = [modeCount]Mode{CR: CR, CW: CW, PR: CR, PW: CW, EX: CW}

var strongestCompatibleModes = [modeCount]Mode{None: EX, NL: EX, CR: PW, CW: CW, PR: PR, PW: CR, EX: NL}

var modeNames = [modeCount]string{"None", "NL", "CR", "CW", "PR", "PW", "EX"}

// Compatible reports whether two locks with these modes can be granted on one resource at the same
// time.
func Compatible(a, b Mode) bool { return compatibleModes[a][b] }

// Covers reports whether m is at least as strong as n: it permits everything that n permits and
// excludes everything that n excludes.
func (m Mode) Covers(n Mode) bool { return coveredModes[m][n] }

// Join returns the weakest mode that covers both. Join(CW, PR) is PW.
func Join(a, b Mode) Mode { return joinedModes[a][b] }

// Meet returns the strongest mode that a and b both cover. This is the weaker of the two, except
// that the meet of CW and PR is CR.
func Meet(a, b Mode) Mode {
	switch {
	case a.Covers(b):
		return b
	case b.Covers(a):
		return a
	}
	return CR
}

// StrongestCompatible returns the strongest mode that is compatible with m.
func (m Mode) StrongestCompatible() Mode { return strongestCompatibleModes[m] }

// Intent returns the mode that a holder of m needs on every ancestor of the resource. CR and PR
// need CR. CW, PW and EX need CW. For NL and None, it returns None.
func (m Mode) Intent() Mode { return intentModes[m] }

// Reads reports whether m permits reading the value: CR or stronger.
func (m Mode) Reads() bool { return m >= CR }

// Writes reports whether m permits replacing the value: PW and EX.
func (m Mode) Writes() bool { return m >= PW }

// Valid reports whether m can be requested: NL to EX.
func (m Mode) Valid() bool { return m >= NL && m <= EX }

// String returns the mode's name in upper case, such as "EX".
func (m Mode) String() string {
	if int(m) < modeCount {
		return modeNames[m]
	}
	return "Mode(?)"
}

// ParseMode parses a mode name in upper or lower case ("EX", "ex"), and reports whether it is
// valid. It does not accept "None".
func ParseMode(name string) (Mode, bool) {
	if len(name) != 2 {
		return None, false
	}
	for m := NL; m <= EX; m++ {
		n := modeNames[m]
		const lowerCaseBit = 0x20
		matchesLowerCase := name[0] == n[0]|lowerCaseBit && name[1] == n[1]|lowerCaseBit
		if name == n || matchesLowerCase {
			return m, true
		}
	}
	return None, false
}

// modeSet is a set of modes: bit m stands for mode m.
type modeSet uint8

func (m Mode) bit() modeSet { return 1 << m }

// conflictingModes maps a mode to the set of modes incompatible with it.
var conflictingModes = func() (t [modeCount]modeSet) {
	for a := range modeCount {
		for b := range modeCount {
			if !compatibleModes[a][b] {
				t[a] |= Mode(b).bit()
			}
		}
	}
	return t
}()
