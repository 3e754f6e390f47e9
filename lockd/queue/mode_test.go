package queue

import (
	"errors"
	"testing"
)

// rights defines a mode by what its holder may do with the resource, and what it allows others to
// do (OpenVMS Programming Concepts, "Lock Modes"). The tests derive the mode tables from it, and
// compare them with the literal tables in mode.go.
type rights struct{ do, allow uint8 }

const (
	read  = 1
	write = 2
)

var meaning = map[Mode]rights{
	NL: {0, read | write},
	CR: {read, read | write},
	CW: {read | write, read | write},
	PR: {read, read},
	PW: {read | write, read},
	EX: {read | write, 0},
}

func within(a, b uint8) bool { return a&^b == 0 }

func naiveCompatible(a, b Mode) bool {
	if a == None || b == None {
		return true
	}
	x, y := meaning[a], meaning[b]
	return within(x.do, y.allow) && within(y.do, x.allow)
}

func naiveCovers(a, b Mode) bool {
	if a == None || b == None {
		return b == None
	}
	return within(meaning[b].do, meaning[a].do) && within(meaning[a].allow, meaning[b].allow)
}

func naiveJoin(a, b Mode) Mode {
	best := EX
	for m := None; m <= EX; m++ {
		if naiveCovers(m, a) && naiveCovers(m, b) && naiveCovers(best, m) {
			best = m
		}
	}
	return best
}

func TestModeTablesMatchDefinitions(t *testing.T) {
	for a := None; a <= EX; a++ {
		for b := None; b <= EX; b++ {
			if got, want := Compatible(a, b), naiveCompatible(a, b); got != want {
				t.Errorf("Compatible(%v, %v) = %v, want %v", a, b, got, want)
			}
			if got, want := a.Covers(b), naiveCovers(a, b); got != want {
				t.Errorf("%v.Covers(%v) = %v, want %v", a, b, got, want)
			}
			if got, want := Join(a, b), naiveJoin(a, b); got != want {
				t.Errorf("Join(%v, %v) = %v, want %v", a, b, got, want)
			}
			if got := conflictingModes[a]&b.bit() != 0; got == Compatible(a, b) {
				t.Errorf("conflictingModes[%v] contains %v = %v, want %v", a, b, got, !got)
			}
		}
	}
}

// TestJoinConflicts checks that a mode is compatible with both a and b if and only if it is
// compatible with Join(a, b), the weakest mode that covers both. This lets a queue track a single
// combined mode for each holder.
func TestJoinConflicts(t *testing.T) {
	for a := None; a <= EX; a++ {
		for b := None; b <= EX; b++ {
			if got, want := conflictingModes[Join(a, b)], conflictingModes[a]|conflictingModes[b]; got != want {
				t.Errorf("conflicts of %v and %v: %b, of their join %b", a, b, want, got)
			}
		}
	}
}

func TestIntent(t *testing.T) {
	want := map[Mode]Mode{None: None, NL: None, CR: CR, CW: CW, PR: CR, PW: CW, EX: CW}
	for m := None; m <= EX; m++ {
		if m.Intent() != want[m] {
			t.Errorf("%v.Intent() = %v, want %v", m, m.Intent(), want[m])
		}
		if m.Intent() > CW || !m.Covers(m.Intent()) {
			t.Errorf("the intent of %v is not an intent mode", m)
		}
	}
	for _, m := range []Mode{CR, CW, PR, PW, EX} {
		if !m.Reads() {
			t.Errorf("%v.Reads() = false, want true", m)
		}
		if got := m.Writes(); got != (m == PW || m == EX) {
			t.Errorf("%v.Writes() = %v, want %v", m, got, !got)
		}
	}
	if None.Reads() || NL.Reads() {
		t.Error("Reads() is true for None or NL, want false")
	}
}

func TestParseMode(t *testing.T) {
	for m := NL; m <= EX; m++ {
		for _, name := range []string{m.String(), string([]byte{m.String()[0] | 0x20, m.String()[1] | 0x20})} {
			if got, ok := ParseMode(name); !ok || got != m {
				t.Errorf("ParseMode(%q) = %v, %v; want %v, true", name, got, ok, m)
			}
		}
	}
	for _, name := range []string{"", "e", "exx", "No", "None", "Ex", "eX", "xx", "EX ", "\x65\xf8"} {
		if m, ok := ParseMode(name); ok {
			t.Errorf("ParseMode(%q) = %v, want it rejected", name, m)
		}
	}
	if s := Mode(99).String(); s != "Mode(?)" {
		t.Errorf("String of an invalid mode = %q, want Mode(?)", s)
	}
}

// quecvt says which conversions may use the QueCvt flag. It is a copy of __quecvt_compat_matrix in
// Linux's fs/dlm/lock.c, without the pseudo-modes UN and PD. Rows are granted modes and columns are
// requested modes, both from NL to EX.
var quecvt = [6][6]int{
	{0, 1, 1, 1, 1, 1},
	{0, 0, 1, 1, 1, 1},
	{0, 0, 0, 1, 1, 1},
	{0, 0, 1, 0, 1, 1},
	{0, 0, 0, 0, 0, 1},
	{0, 0, 0, 0, 0, 0},
}

func TestFlagsCheck(t *testing.T) {
	for from := NL; from <= EX; from++ {
		for to := NL; to <= EX; to++ {
			err := QueCvt.Check(from, to)
			if got, want := err == nil, quecvt[from-NL][to-NL] == 1; got != want {
				t.Errorf("QueCvt.Check(%v, %v) = %v", from, to, err)
			}
		}
	}
	for _, c := range []struct {
		flags    Flags
		from, to Mode
		want     error
	}{
		{0, None, EX, nil},
		{0, PR, NL, nil},
		{0, None, None, ErrMode},
		{0, None, EX + 1, ErrMode},
		{0, EX + 1, EX, ErrMode},
		{QueCvt, None, EX, ErrQueCvt},
		{Expedite, None, NL, nil},
		{Expedite, None, CR, ErrExpedite},
		{Expedite, CR, NL, ErrExpedite},
		{Expedite | NoQueue, None, NL, ErrExpedite},
		{NoQueue | HeadQue | AltPR | AltCW | NoBAST | NoDlckWt | NoDlckBlk, None, EX, nil},
		{Try, None, EX, nil},
		{Persistent << 1, None, EX, ErrFlag},
	} {
		if err := c.flags.Check(c.from, c.to); !errors.Is(err, c.want) || (err != nil && c.want == nil) {
			t.Errorf("(%v).Check(%v, %v) = %v, want %v", c.flags, c.from, c.to, err, c.want)
		}
	}
}

func TestFlagNames(t *testing.T) {
	for f := NoQueue; f <= Try; f <<= 1 {
		if got, ok := parseFlag(f.String()); !ok || got != f {
			t.Errorf("parseFlag(%q) = %v, %v", f, got, ok)
		}
	}
	if _, ok := parseFlag("nowait"); ok {
		t.Error("parseFlag accepted the unknown flag nowait")
	}
	if s := (NoQueue | Try | 1<<15).String(); s != "noqueue|try|0x8000" {
		t.Errorf("Flags.String() = %q, want noqueue|try|0x8000", s)
	}
}
