package state_test

import (
	"testing"

	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/tests/support/property"
)

// TestStoredFormOfHoldLabel checks that the encoding of a HoldLabel does not change. Hosts of all
// versions read it, and older ones display it verbatim.
func TestStoredFormOfHoldLabel(t *testing.T) {
	for text, want := range map[string]state.HoldLabel{
		``:                                     {},
		`[owner="x"] freeze`:                   {Note: `[owner="x"] freeze`},
		`[lockfs owner="job-17"]`:              {Owner: "job-17"},
		`[lockfs sudo="alice"] freeze`:         {SudoUser: "alice", Note: "freeze"},
		`[lockfs owner=""] [lockfs owner="x"]`: {Note: `[lockfs owner="x"]`},
		`[lockfs owner="a\"] b"] [lockfs sudo="alice"] freeze`: {Owner: `a"] b`, SudoUser: "alice", Note: "freeze"},
	} {
		if got := state.ParseHoldLabel(text); got != want || want.String() != text {
			t.Errorf("%q parses as %+v, want %+v, which is stored as %q", text, got, want, want.String())
		}
	}
}

func TestNoNoteIsMistakenForAnOwner(t *testing.T) {
	parts := rapid.SampledFrom([]string{`[lockfs owner=`, `[lockfs sudo=`, `"x"]`, `"`, `\`, "]", " ", "é", "\xff", ""})
	property.Check(t, func(t *rapid.T) {
		text := func() string { return parts.Draw(t, "") + parts.Draw(t, "") + parts.Draw(t, "") }
		want := state.HoldLabel{Owner: text(), SudoUser: text(), Note: text()}
		if rapid.Bool().Draw(t, "is plain") {
			want.Owner, want.SudoUser = "", ""
		}
		if got := state.ParseHoldLabel(want.String()); got != want {
			t.Fatalf("%q parses as %+v, want %+v", want.String(), got, want)
		}
	})
}
