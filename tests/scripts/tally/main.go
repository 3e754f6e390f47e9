// Tally shows the progress of `go test -json`. It prints a line for each package, and the output of
// failed tests. It also appends the result of each test and subtest to a file, in the format that
// results.bash describes. A package that fails without a failing test, because it does not build or
// crashes, counts as one failure.
//
//	go test -json ./... | tally RESULTS [PART]
//
// PART, such as 1/4, is shown after the package's name if several processes share its tests. The
// exit code is 3 if tally has recorded a failure.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"
)

// An event is one line of `go test -json` output.
type event struct {
	Action, Package, Test, Output string
	Time                          time.Time
	Elapsed                       float64 // seconds
}

// keptLines is how many lines to show from each end of a long output. The beginning matters too,
// because the reason for a failure may be followed by a daemon's stack dump.
const keptLines = 150

// progressPeriod is how often a package that is still running gets a line of output.
const progressPeriod = 30 * time.Second

// exitRecordedFailure differs from the exit codes of log.Fatal and of a panic.
const exitRecordedFailure = 3

// A tally follows the packages of one run of go test. Several may share out and results, so each
// line, and the output of each failed test, is a single write.
type tally struct {
	out, results io.Writer
	part         string
	packages     map[string]*packageRun
	hasFailure   bool
}

// A packageRun counts a package's results, and buffers the output of its unfinished tests.
type packageRun struct {
	name      string
	counts    map[string]int      // by result: pass, fail or skip
	outputs   map[string][]string // by test; "" is the package itself
	lastShown time.Time
	// ranSubtest has an entry for each test with subtests. It is false if all of them were skipped.
	ranSubtest map[string]bool
}

func main() {
	if len(os.Args) != 2 && len(os.Args) != 3 {
		log.Fatal("usage: go test -json ./... | tally RESULTS [PART]")
	}
	results, err := os.OpenFile(os.Args[1], os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o666)
	if err != nil {
		log.Fatal(err)
	}
	t := &tally{out: os.Stdout, results: results}
	if len(os.Args) == 3 {
		t.part = os.Args[2]
	}
	if err := t.read(os.Stdin); err != nil {
		log.Fatal(err)
	}
	if t.hasFailure {
		os.Exit(exitRecordedFailure)
	}
}

func (t *tally) read(in io.Reader) error {
	t.packages = map[string]*packageRun{}
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		var e event
		if json.Unmarshal(lines.Bytes(), &e) != nil { // a message from the go command itself
			e = event{Action: "build-output", Output: lines.Text() + "\n"}
		}
		t.add(e)
	}
	return lines.Err()
}

func (t *tally) add(e event) {
	p := t.packages[e.Package]
	if p == nil {
		p = &packageRun{
			name:       strings.TrimPrefix(e.Package, "github.com/lockfs/lockfs/"),
			counts:     map[string]int{},
			outputs:    map[string][]string{},
			lastShown:  e.Time,
			ranSubtest: map[string]bool{},
		}
		t.packages[e.Package] = p
	}

	switch e.Action {
	case "build-output":
		fmt.Fprint(t.out, e.Output)
	case "output":
		if !strings.HasPrefix(e.Output, "=== ") {
			p.outputs[e.Test] = append(p.outputs[e.Test], e.Output)
		}
	case "pass", "fail", "skip":
		if e.Test == "" {
			t.finishPackage(p, e)
		} else {
			t.finishTest(p, e)
		}
	}
}

func (t *tally) finishTest(p *packageRun, e event) {
	// Go reports a test as passed even if all of its subtests were skipped.
	ranSubtest, hasSubtests := p.ranSubtest[e.Test]
	if e.Action == "pass" && hasSubtests && !ranSubtest {
		delete(p.outputs, e.Test)
		return
	}
	for i, c := range e.Test {
		if c == '/' {
			parent := e.Test[:i]
			p.ranSubtest[parent] = p.ranSubtest[parent] || e.Action != "skip"
		}
	}

	reason := ""
	switch e.Action {
	case "fail":
		t.show(p.outputs[e.Test])
	case "skip":
		reason = skipReason(p.outputs[e.Test])
	}
	delete(p.outputs, e.Test)
	p.counts[e.Action]++
	t.record(e.Action, p.name+" "+e.Test, reason)

	if e.Time.Sub(p.lastShown) >= progressPeriod {
		p.lastShown = e.Time
		fmt.Fprintf(t.out, "      %-48s %s so far\n", t.title(p), p.describeCounts())
	}
}

func (t *tally) finishPackage(p *packageRun, e event) {
	status := "ok"
	switch {
	case e.Action == "fail":
		status = "FAIL"
		for _, unfinished := range slices.Backward(slices.Sorted(maps.Keys(p.outputs))) {
			t.show(p.outputs[unfinished])
		}
		if p.counts["fail"] == 0 {
			t.record("fail", p.name, "")
		}
	case len(p.counts) == 0: // the package has no tests
		return
	case p.counts["pass"] == 0:
		status = "skip"
	}
	fmt.Fprintf(t.out, "%-5s %-40s %4.0f s  %s\n", status, t.title(p), e.Elapsed, p.describeCounts())
}

func (t *tally) record(result, name, reason string) {
	if result == "fail" {
		t.hasFailure = true
	}
	fmt.Fprintf(t.results, "%s\t%s\t%s\n", result, name, reason)
}

func (t *tally) title(p *packageRun) string {
	if t.part == "" {
		return p.name
	}
	return p.name + " (" + t.part + ")"
}

func (p *packageRun) describeCounts() string {
	text := fmt.Sprintf("%d passed", p.counts["pass"])
	if n := p.counts["fail"]; n > 0 {
		text += fmt.Sprintf(", %d failed", n)
	}
	if n := p.counts["skip"]; n > 0 {
		text += fmt.Sprintf(", %d skipped", n)
	}
	return text
}

// messageStart matches the first line that a call such as t.Skip prints.
var messageStart = regexp.MustCompile(`^\s+\w+\.go:\d+: (.*)`)

// skipReason returns the message in a skipped test's output that starts with "needs", or else the
// last one.
func skipReason(output []string) string {
	message := "no reason given"
	for _, line := range output {
		if match := messageStart.FindStringSubmatch(line); match != nil {
			message = match[1]
		}
		if strings.HasPrefix(message, "needs ") {
			break
		}
	}
	return message
}

func (t *tally) show(lines []string) {
	if len(lines) > 2*keptLines {
		lines = slices.Concat(lines[:keptLines], []string{"…\n"}, lines[len(lines)-keptLines:])
	}
	fmt.Fprint(t.out, strings.Join(lines, ""))
}
