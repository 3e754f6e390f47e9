// Package handoverfields checks that somebody has decided, for every field of the daemon's state,
// what happens to it in a reload. The decisions are listed in a text file, by type:
//
//	lockd.waiter
//		mode: handed over in lockd.AsyncHandover.Mode
//		report: see its type
//		done, finished: not needed: the replayed request sets them
//
// A line names one or more fields, and gives one of four verdicts:
//
//   - "handed over in" names the fields of the handover that carry the value. They must exist.
//   - "see its type" defers to the section for the field's type, or for its elements' type.
//   - "not needed:" gives the reason why the new daemon can do without the value.
//   - "lost:" says what goes wrong because a reload forgets the value.
//
// Lines that start with # are comments. The check cannot tell whether a verdict is true. That is
// the job of the tests that reload a daemon.
package handoverfields

import (
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// Types are the starting points of a check.
type Types struct {
	State    []reflect.Type // the structs that hold the daemon's state
	Handover []reflect.Type // the structs that are sent to the new daemon
}

// Check fails the test unless the file at path has exactly one valid verdict for each field of the
// state.
func Check(t *testing.T, path string, types Types) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for _, problem := range findProblems(string(text), types) {
		t.Errorf("%s: %s", path, problem)
	}
}

// checker holds the progress of one check. It names fields as in "lockd.waiter.mode".
type checker struct {
	verdicts       map[string]string
	stateFields    map[string]bool // those that have been checked
	handoverFields map[string]bool
	problems       []string
}

func findProblems(text string, types Types) []string {
	c := checker{
		verdicts:       make(map[string]string),
		stateFields:    make(map[string]bool),
		handoverFields: make(map[string]bool),
	}
	c.parse(text)
	for _, t := range types.Handover {
		c.addHandoverFields(t)
	}
	for _, t := range types.State {
		c.checkStruct(t)
	}
	for _, name := range slices.Sorted(maps.Keys(c.verdicts)) {
		if !c.stateFields[name] {
			c.reportf("%s is listed, but is not part of the state", name)
		}
	}
	return c.problems
}

func (c *checker) reportf(format string, args ...any) {
	c.problems = append(c.problems, fmt.Sprintf(format, args...))
}

func (c *checker) parse(text string) {
	section := ""
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		fields, verdict, hasVerdict := strings.Cut(line, ": ")
		if !hasVerdict {
			section = line
			continue
		}
		for field := range strings.SplitSeq(fields, ", ") {
			name := section + "." + field
			if c.verdicts[name] != "" {
				c.reportf("%s is listed twice", name)
			}
			c.verdicts[name] = verdict
		}
	}
}

func (c *checker) addHandoverFields(t reflect.Type) {
	for field := range t.Fields() {
		name := nameOf(t, field)
		if c.handoverFields[name] {
			return
		}
		c.handoverFields[name] = true
		if inner := structIn(field.Type); inner != nil {
			c.addHandoverFields(inner)
		}
	}
}

func (c *checker) checkStruct(t reflect.Type) {
	for field := range t.Fields() {
		name := nameOf(t, field)
		if !c.stateFields[name] {
			c.stateFields[name] = true
			c.checkField(name, field.Type)
		}
	}
}

func (c *checker) checkField(name string, t reflect.Type) {
	verdict := c.verdicts[name]
	carriers, isHandedOver := strings.CutPrefix(verdict, "handed over in ")
	switch {
	case verdict == "":
		c.reportf("%s is not listed: hand it over in a reload, or say why it is not needed", name)
	case isHandedOver:
		for carrier := range strings.SplitSeq(carriers, ", ") {
			if !c.handoverFields[carrier] {
				c.reportf("%s is said to be in %s, which is not part of the handover", name, carrier)
			}
		}
	case verdict == "see its type" && structIn(t) != nil:
		c.checkStruct(structIn(t))
	case strings.HasPrefix(verdict, "not needed: "), strings.HasPrefix(verdict, "lost: "):
	default:
		c.reportf("%s has the invalid verdict %q", name, verdict)
	}
}

// structIn returns the struct that t is, points to or contains as elements, or nil if there is none.
func structIn(t reflect.Type) reflect.Type {
	switch t.Kind() {
	case reflect.Struct:
		return t
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return structIn(t.Elem())
	}
	return nil
}

func nameOf(t reflect.Type, field reflect.StructField) string {
	withoutTypeArguments, _, _ := strings.Cut(t.String(), "[")
	return withoutTypeArguments + "." + field.Name
}
