package compatibility

import (
	"iter"
	"slices"
	"strings"
)

// A step is one shell statement. If it has a body, BODY in its text marks the place.
type step struct {
	text   string
	traits traits
	body   program
}

// A program runs its steps one after another, so its result is deterministic.
type program []step

// prologue creates the files f and g, and opens two descriptors that take no lock.
const prologue = `printf 'one\ntwo\nthree\n' >f; printf 'uno\ndos\n' >g; exec 3<f 4<g`

// script returns the text of the program, which a person can paste into a shell in an empty
// directory.
func (p program) script() string {
	return prologue + "\n" + p.lines() + `echo "exit codes:$codes"` + "\n"
}

// lines collects the exit codes in a variable. Printing them would need a redirection, and that
// commits whatever an enclosing group has written.
func (p program) lines() string {
	var text strings.Builder
	for _, s := range p {
		text.WriteString(strings.Replace(s.text, "BODY", "\n"+s.body.lines(), 1))
		text.WriteString(`; codes="$codes $?"` + "\n")
	}
	return text.String()
}

// simplerPrograms yields each program that lacks one of the steps, or has a step's body in its
// place. It leaves no body empty.
func (p program) simplerPrograms() iter.Seq[program] {
	return func(yield func(program) bool) {
		for i, s := range p {
			replaceWith := func(steps ...step) bool { return yield(slices.Concat(p[:i], steps, p[i+1:])) }
			if len(p) > 1 && !replaceWith() {
				return
			}
			if len(s.body) > 0 && !replaceWith(s.body...) {
				return
			}
			for body := range s.body.simplerPrograms() {
				if !replaceWith(step{s.text, s.traits, body}) {
					return
				}
			}
		}
	}
}

// shrink removes steps for as long as the program still fails.
func (p program) shrink(stillFails func(program) bool) program {
	for {
		before := p.script()
		candidates := slices.Collect(p.simplerPrograms())
		for i := 0; i < len(candidates); {
			if stillFails(candidates[i]) {
				p = candidates[i]
				candidates = slices.Collect(p.simplerPrograms())
			} else {
				i++
			}
		}
		if p.script() == before {
			return p
		}
	}
}

// trace returns the traits of the steps in the order in which they act. A step with a body acts
// both before and after it.
func (p program) trace() (trace []traits) {
	for _, s := range p {
		trace = append(trace, s.traits)
		if len(s.body) > 0 {
			trace = append(trace, s.body.trace()...)
			trace = append(trace, s.traits)
		}
	}
	return trace
}

// hasInOrder reports whether the program has, for each argument in turn, a later step with any of
// its traits.
func (p program) hasInOrder(wanted ...traits) bool {
	for _, found := range p.trace() {
		if len(wanted) > 0 && found&wanted[0] != 0 {
			wanted = wanted[1:]
		}
	}
	return len(wanted) == 0
}

// predictableEvents returns the inotify events that do not depend on timing in this program. The
// daemon emits some events in the background, such as that for a value marked invalid. If the file
// loses its name in the meantime, they can be dropped, or have the new name.
func (p program) predictableEvents() string {
	if p.hasInOrder(removesName) {
		return nameEvents
	}
	return allEvents
}
