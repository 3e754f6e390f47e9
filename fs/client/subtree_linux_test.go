package client

import "testing"

func TestSubtreeFiltersEventsAndFollowsRenames(t *testing.T) {
	s := subtree{path: "/d/a"}
	for _, step := range []struct {
		line string
		want bool
	}{
		{"value path=/d/a generation=2", true},
		{"created path=/d/a/b", true},
		{"created path=/d/ab", false},
		{"granted mode=EX by=h:1 path=/d", false},
		{"leader host=h", false},
		{"overflow n=3", true},
		{"jeopardy by=h", true},
		{"safe by=h", true},
		{"renamed path=/x to=/d/a", true}, // another file takes its place
		{"renamed path=/d to=/e\\040f dir=1", false},
		{"value path=/d/a", false},
		{"value path=/e\\040f/a", true},
		{"renamed path=/e\\040f/a to=/g", true},
		{"removed path=/g", true},
	} {
		if got := s.matches(step.line); got != step.want {
			t.Errorf("matches(%q) = %v, want %v", step.line, got, step.want)
		}
	}
}
