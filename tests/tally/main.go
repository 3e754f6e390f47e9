// Tally reads the output of `go test -json` and prints what a person needs of it: all that the
// failed and skipped tests have printed. Its last line has three numbers: the tests that passed,
// failed and were skipped, subtests included. A package that fails without a failed test, because
// it does not build or dies, counts as one failure.
//
//	go test -json ./... | tally
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
)

// An event is a line of `go test -json`.
type event struct {
	Action, Package, Test, Output string
}

// keptLines is how many lines are shown of each end of a long output. The stacks of a daemon may
// follow the reason for a failure.
const keptLines = 150

// A tally counts the results, and keeps the output of the tests that have none yet.
type tally struct {
	out                     io.Writer
	passed, failed, skipped int
	outputs                 map[string]map[string][]string // by package and test; "" is the package itself
	hasFailedTest           map[string]bool                // by package
}

func main() {
	if err := summarize(os.Stdin, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "tally:", err)
		os.Exit(1)
	}
}

func summarize(in io.Reader, out io.Writer) error {
	t := &tally{out: out, outputs: map[string]map[string][]string{}, hasFailedTest: map[string]bool{}}
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		var e event
		if json.Unmarshal(lines.Bytes(), &e) != nil { // the go command itself complains
			e = event{Action: "build-output", Output: lines.Text() + "\n"}
		}
		t.add(e)
	}
	fmt.Fprintln(out, t.passed, t.failed, t.skipped)
	return lines.Err()
}

func (t *tally) add(e event) {
	if t.outputs[e.Package] == nil {
		t.outputs[e.Package] = map[string][]string{}
	}
	tests := t.outputs[e.Package]
	switch {
	case e.Action == "build-output":
		fmt.Fprint(t.out, e.Output)
	case e.Action == "output" && !strings.HasPrefix(e.Output, "=== "):
		tests[e.Test] = append(tests[e.Test], e.Output)
	case e.Test == "" && e.Action == "fail":
		for _, test := range slices.Backward(slices.Sorted(maps.Keys(tests))) { // they ran when it died
			t.show(tests[test])
		}
		if !t.hasFailedTest[e.Package] {
			t.failed++
		}
	case e.Test == "":
	case e.Action == "pass":
		t.passed++
		delete(tests, e.Test)
	case e.Action == "fail":
		t.failed++
		t.hasFailedTest[e.Package] = true
		t.show(tests[e.Test])
		delete(tests, e.Test)
	case e.Action == "skip":
		t.skipped++
		t.show(tests[e.Test])
		delete(tests, e.Test)
	}
}

func (t *tally) show(lines []string) {
	if len(lines) > 2*keptLines {
		lines = slices.Concat(lines[:keptLines], []string{"…\n"}, lines[len(lines)-keptLines:])
	}
	fmt.Fprint(t.out, strings.Join(lines, ""))
}
