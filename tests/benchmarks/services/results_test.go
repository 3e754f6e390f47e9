package main

import (
	"encoding/xml"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/cmd/bench/load"
)

// exampleResults returns sample results for lockfs and three other services. All four have results
// for workload W1. All but the in-memory service also have results for workload W3, in which one of
// them grants the lock unfairly.
func exampleResults() *results {
	r := &results{Rounds: 3}
	us, fair, unfair, memory := &service{Name: "lockfs", Kind: ownService}, &service{Name: "fair", Kind: replicated},
		&service{Name: "unfair", Kind: replicated}, &service{Name: "memory", Kind: volatile}
	for _, s := range []*service{us, fair, unfair, memory} {
		r.add(s)
	}
	for s, v := range map[*service]float64{us: 1000, fair: 10, unfair: 20, memory: 500} {
		for _, off := range []float64{0, -5, 8} { // the median is v
			r.addRound("W1", 1, s, measurement{Figures: load.Figures{OpsPerSecond: v + off}})
		}
	}
	for s, h := range map[*service]load.HandOff{us: {PerSecond: 100, WaitToFair: 6}, fair: {PerSecond: 10, WaitToFair: 1}, unfair: {PerSecond: 90, WaitToFair: 50}} {
		r.addRound("W3", 16, s, measurement{Figures: load.Figures{OpsPerSecond: h.PerSecond, HandOff: &h}})
	}
	return r
}

// TestTable checks the table's rows for measured values, a failed workload, and goals that are met
// or missed.
func TestTable(t *testing.T) {
	r := exampleResults()
	r.fail("W3", 16, &service{Name: "memory"}, errors.New("mutual exclusion violated"))
	for workload, v := range map[string]float64{"W6": 1000, "W9": 750} {
		for _, clients := range []int{1, 64} {
			r.addRound(workload, clients, r.Services[0], measurement{Figures: load.Figures{OpsPerSecond: v}})
		}
	}
	table := r.table()
	for _, want := range []string{
		"| W1 | 1 | pairs/s | 1,000 ±1% | 10.0 ±80% | 20.0 ±40% | 500 ±2% |\n",
		"| W3 | 16 | hand-offs/s | 100 | 10.0 | 90.0 | failed |\n",
		"| W1, 1: pairs/s | at least 30 times the best replicated peer (unfair) | 50 times | met |\n",
		"| W1, 1: pairs/s | at least 3 times Redis in memory (memory) | 2 times | **missed** |\n",
		"| W3, 16: hand-offs/s | at least 10 times the best fair replicated peer (fair) | 10 times | met |\n",
		"| W3, 16: longest wait, in fair turns | at most 5.00 | 6.00 | **missed** |\n",
		"| W9, 1: pairs/s | at least 0.8 times W6 | 0.75 times | **missed** |\n",
		"| W9, 64: pairs/s | at least 0.7 times W6 | 0.75 times | met |\n",
	} {
		if !strings.Contains(table, want) {
			t.Errorf("the table lacks %q:\n%s", want, table)
		}
	}
}

// TestFailedRoundHasNoFigures checks that one failed round invalidates a workload's other rounds.
func TestFailedRoundHasNoFigures(t *testing.T) {
	r := exampleResults()
	r.fail("W1", 1, r.Services[1], errors.New("a value went back"))
	if _, ok := r.findCell("W1", 1, "fair").median(); ok {
		t.Error("a cell with a failed round has a median, want none")
	}
}

// TestPlot checks that the plot is valid XML with the right number of dots.
func TestPlot(t *testing.T) {
	plot := exampleResults().plot()
	d := xml.NewDecoder(strings.NewReader(plot))
	circles := 0
	for {
		token, err := d.Token()
		if err == io.EOF {
			break
		}
		if err != nil {
			t.Fatalf("the plot is not valid XML: %v:\n%s", err, plot)
		}
		if e, ok := token.(xml.StartElement); ok && e.Name.Local == "circle" {
			circles++
		}
	}
	if circles != 3+2+3 { // W1, W3 and the legend
		t.Errorf("%d dots, want 8:\n%s", circles, plot)
	}
}

// TestFormat checks the digits and units of numbers and durations.
func TestFormat(t *testing.T) {
	for v, want := range map[float64]string{0.126: "0.13", 12.34: "12.3", 123.4: "123", 1234.4: "1,234", 1099.9: "1,100", 1234567: "1.23 M"} {
		if got := formatNumber(v); got != want {
			t.Errorf("%v is %q, want %q", v, got, want)
		}
	}
	if got := formatDuration(1.5e6); got != "1.50 ms" {
		t.Errorf("formatDuration(1.5e6) = %q, want 1.50 ms", got)
	}
}

func TestTableCountsDisturbedRounds(t *testing.T) {
	r, s := &results{}, &service{Name: "lockfs", Kind: ownService}
	r.add(s)
	r.addRound("W1", 1, s, measurement{StolenShare: 0.02})
	if table := r.table(); strings.Contains(table, "took away") {
		t.Errorf("the table should not warn about stolen CPU time:\n%s", table)
	}
	r.addRound("W1", 1, s, measurement{StolenShare: 0.4})
	if table := r.table(); !strings.Contains(table, "In 1 of 2 rounds") {
		t.Errorf("the table should report 1 of 2 rounds as disturbed:\n%s", table)
	}
}
