// Tally summarizes the output of `go test -json`. It prints the output of failed and skipped tests,
// followed by a line with three numbers: how many tests passed, failed and were skipped, including
// subtests. A package that fails without a failing test, because it does not build or crashes,
// counts as one failure.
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

// An event is one line of `go test -json` output.
type event struct {
	Action, Package, Test, Output string
}

// keptLines is how many lines to show from each end of a long output. The beginning matters too,
// because the reason for a failure may be followed by a daemon's stack dump.
const keptLines = 150

// A tally counts test results, and buffers the output of tests that have not finished yet.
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
		if json.Unmarshal(lines.Bytes(), &e) != nil { // a message from the go command itself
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
		for _, test := range slices.Backward(slices.Sorted(maps.Keys(tests))) { // unfinished when the package failed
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
