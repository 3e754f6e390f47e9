package main

import (
	"fmt"
	"strings"
)

// row defines one line of the results table: a single metric of one workload.
type row struct {
	workload      string
	clients       int
	unit          string
	value         func(measurement) float64
	format        func(float64) string
	lowerIsBetter bool
	goals         []goal
}

// A goal is a performance target relative to a group of other services. To meet it, lockfs must
// outperform the best service in the group by goal.factor. The goal.includes function selects the
// group.
type goal struct {
	reference string // how the table describes the best of those services
	includes  func(*service) bool
	factor    float64 // 0 reports the ratio without a target
	fairOnly  bool    // compare only with services that are fair (see isFair)
}

// atMost returns a goal that is an absolute upper bound on a row's value, with no comparison to
// other services.
func atMost(v float64) []goal { return []goal{{factor: v}} }

// fairWait is the longest wait that still counts as fair, as a multiple of the wait in a perfect
// round-robin.
const fairWait = 5

func isReplicated(s *service) bool { return s.Kind == replicated }
func isMemory(s *service) bool     { return s.Kind == volatile }
func isLoopback(s *service) bool   { return s.Name == "loopback" }
func isEtcd(s *service) bool       { return strings.HasPrefix(s.Name, "etcd") }
func isFloor(s *service) bool      { return s.Kind == floorKind }

func isNamed(name string) func(*service) bool {
	return func(s *service) bool { return s.Name == name }
}

func perSecond(m measurement) float64   { return m.OpsPerSecond }
func handOffs(m measurement) float64    { return m.HandOff.PerSecond }
func longestWait(m measurement) float64 { return m.HandOff.WaitToFair }

// propagationTime is the time from a write until a reader sees it. If no reader saw one, it took at
// least the whole round.
func propagationTime(m measurement) float64 {
	if m.News == nil {
		return float64(m.Elapsed)
	}
	return float64(m.News.P50)
}

var rows = []row{
	{"W1", 1, "pairs/s", perSecond, formatNumber, false, []goal{
		{"the best replicated peer", isReplicated, 30, false}, {"Redis in memory", isMemory, 3, false},
		{"the loopback", isLoopback, 1 / 0.7, false}}},
	{"W2", 64, "pairs/s", perSecond, formatNumber, false, []goal{
		{"the best replicated peer", isReplicated, 8, false}, {"Redis in memory", isMemory, 1.5, false}}},
	{"W3", 16, "hand-offs/s", handOffs, formatNumber, false, []goal{{"the best fair replicated peer", isReplicated, 10, true}}},
	{"W3", 16, "longest wait, in fair turns", longestWait, formatNumber, true,
		atMost(fairWait)},
	{"W3", 16, "least share", func(m measurement) float64 { return m.HandOff.LeastShare }, formatNumber, false, nil},
	{"W4", 64, "time to hold them", func(m measurement) float64 { return float64(m.Elapsed) }, formatDuration, true, nil},
	{"W4", 64, "bytes a lock, all servers", func(m measurement) float64 { return m.BytesPerLock }, formatNumber, true, nil},
	{"W5", 4, "to a new lock", func(m measurement) float64 { return float64(m.Outage.NewLock) }, formatDuration, true,
		[]goal{{"the best replicated peer", isReplicated, 10, false}}},
	{"W5", 4, "without a warm lock", func(m measurement) float64 { return float64(m.Outage.WarmGap) }, formatDuration, true, nil},
	{"floor", 1, "commits/s", perSecond, formatNumber, false, nil},
	{"W6", 1, "pairs/s", perSecond, formatNumber, false, []goal{
		{"the best replicated peer", isReplicated, 1.3, false}, {"the floor", isFloor, 0.5, false}}},
	{"W6", 64, "pairs/s", perSecond, formatNumber, false, []goal{
		{"the best replicated peer", isReplicated, 1.3, false}, {"three durable servers", isNamed("Redlock"), 2, false}}},
	{"W9", 1, "pairs/s", perSecond, formatNumber, false, nil},
	{"W9", 64, "pairs/s", perSecond, formatNumber, false, []goal{
		{"etcd", isEtcd, 2, false}, {"three durable servers", isNamed("Redlock"), 0, false}}},
	{"W7", 64, "reads/s", perSecond, formatNumber, false, nil},
	{"W7", 64, "write to first read", propagationTime, formatDuration, true, nil},
	{"kept", 64, "reads/s", perSecond, formatNumber, false, nil},
	{"sure", 1, "reads/s", perSecond, formatNumber, false, []goal{{"the linearizable get", isReplicated, 1, false}}},
	{"sure", 64, "reads/s", perSecond, formatNumber, false, []goal{{"the linearizable get", isReplicated, 2, false}}},
	{"open", 1, "reads/s", perSecond, formatNumber, false, []goal{{"the linearizable get", isReplicated, 2, false}}},
	{"open", 64, "reads/s", perSecond, formatNumber, false, []goal{{"the linearizable get", isReplicated, 2, false}}},
	{"mixed", 1, "pairs/s", perSecond, formatNumber, false, nil},
	{"mixed", 64, "pairs/s", perSecond, formatNumber, false, nil},
	{"W8", 2, "hand-offs/s", handOffs, formatNumber, false, []goal{
		{"the best replicated peer", isReplicated, 3, false}, {"the floor", isFloor, 0, false}}},
	{"W8", 2, "release to grant, p50", func(m measurement) float64 { return float64(m.HandOff.P50) }, formatDuration, true,
		[]goal{{"the best replicated peer", isReplicated, 1, false}}},
	{"flock", 1, "pairs/s", perSecond, formatNumber, false, []goal{{"the loopback", isLoopback, 1 / 0.7, false}}},
}

// An ownGoal is a target for one lockfs workload relative to another lockfs workload, the
// reference. With the same number of clients, the ratio of their throughputs must be at least
// ownGoal.share.
type ownGoal struct {
	workload, reference string
	clients             int
	share               float64
}

var ownGoals = []ownGoal{{"W9", "W6", 1, 0.8}, {"W9", "W6", 64, 0.7}}

// comparedWith maps each workload that only lockfs supports to the most similar workload that the
// other services can run, so that their results can be compared.
var comparedWith = map[string]string{"kept": "W7"}

// hasFigures reports whether any service has a value for the row.
func (r *results) hasFigures(w row) bool {
	for _, s := range r.Services {
		if _, ok := r.figure(w, s); ok {
			return true
		}
	}
	return false
}

// cellOf returns the measurements behind a row's value for a service, or nil if there are none.
func (r *results) cellOf(w row, s *service) *cell {
	workload := w.workload
	if workload == "floor" && isFloor(s) {
		workload = "W6"
	}
	if other, ok := comparedWith[workload]; ok && s.Kind != ownService && s.Kind != baselineKind {
		workload = other
	}
	return r.findCell(workload, w.clients, s.Name)
}

// sampleOf returns a row's values for a service, if it was measured.
func (r *results) sampleOf(w row, s *service) (sample, bool) {
	if isFloor(s) && w.lowerIsBetter { // the baseline in floor.go measures only a rate
		return nil, false
	}
	c := r.cellOf(w, s)
	if !c.isMeasured() {
		return nil, false
	}
	var values sample
	for _, m := range c.Rounds {
		values = append(values, w.value(m))
	}
	return values, true
}

// figure returns the median value of a row for a service, if it was measured.
func (r *results) figure(w row, s *service) (float64, bool) {
	values, ok := r.sampleOf(w, s)
	if !ok {
		return 0, false
	}
	return values.median(), true
}

// ratio returns how many times better the value a is than b, taking lowerIsBetter into account.
func (w row) ratio(a, b float64) float64 {
	if w.lowerIsBetter {
		a, b = b, a
	}
	if b == 0 {
		return 0
	}
	return a / b
}

// bestOf returns the name and result of the service that does best in the given row, among the
// services that the goal compares lockfs with.
func (r *results) bestOf(w row, g goal) (name string, value float64, ok bool) {
	for _, s := range r.Services {
		if !g.includes(s) || (g.fairOnly && !r.isFair(s)) {
			continue
		}
		if v, measured := r.figure(w, s); measured && (!ok || w.ratio(v, value) > 1) {
			name, value, ok = s.Name, v, true
		}
	}
	return name, value, ok
}

// isFair reports whether the service granted a contended lock fairly. It did so if no client in
// workload W3 waited more than fairWait times as long as it would in a perfect round-robin.
func (r *results) isFair(s *service) bool {
	wait, ok := r.figure(row{workload: "W3", clients: 16, value: longestWait}, s)
	return ok && wait <= fairWait
}

// table returns the results as Markdown.
func (r *results) table() string {
	b := &strings.Builder{}
	fmt.Fprintf(b, "%s, %d cores, Linux %s; rounds of %s, the median of %d ± the largest deviation; all on one machine, in one run, in turns.\n\n", r.Date, r.Cores,
		r.Kernel, r.For, r.Rounds)
	if disturbed, all := r.countDisturbed(); disturbed > 0 {
		fmt.Fprintf(b, "In %d of %d rounds the host of this virtual machine took away more than %.0f%% of the processors' busy time.\n\n",
			disturbed, all, 100*disturbedShare)
	}

	b.WriteString("| workload | clients | |")
	for _, s := range r.Services {
		fmt.Fprintf(b, " %s |", s.Name)
	}
	b.WriteString("\n| --- | ---: | --- |" + strings.Repeat(" ---: |", len(r.Services)) + "\n")
	for _, w := range rows {
		if !r.hasFigures(w) {
			continue
		}
		fmt.Fprintf(b, "| %s | %d | %s |", w.workload, w.clients, w.unit)
		for _, s := range r.Services {
			fmt.Fprintf(b, " %s |", r.formatCell(w, s))
		}
		b.WriteString("\n")
	}

	b.WriteString("\n| goal | | lockfs is | |\n| --- | --- | ---: | --- |\n")
	for _, w := range rows {
		for _, g := range w.goals {
			b.WriteString(r.formatGoal(w, g))
		}
	}
	for _, g := range ownGoals {
		b.WriteString(r.formatOwnGoal(g))
	}

	b.WriteString("\n")
	for _, s := range r.Services {
		fmt.Fprintf(b, "- %s: %s (%s)\n", s.Name, s.What, s.Kind)
	}
	return b.String()
}

func (r *results) formatCell(w row, s *service) string {
	if values, ok := r.sampleOf(w, s); ok {
		return values.format(w.format)
	}
	if c := r.findCell(w.workload, w.clients, s.Name); c != nil && strings.HasPrefix(c.SkippedBecause, "failed") {
		return "failed"
	}
	return "–"
}

// formatGoal returns the table line for a goal, or "" if the required measurements are missing.
func (r *results) formatGoal(w row, g goal) string {
	var us float64
	var ok bool
	for _, s := range r.Services {
		if s.Kind == ownService {
			us, ok = r.figure(w, s)
		}
	}
	if !ok {
		return ""
	}

	if g.includes == nil {
		return fmt.Sprintf("| %s, %d: %s | at most %s | %s | %s |\n", w.workload, w.clients, w.unit, w.format(g.factor), w.format(us),
			verdict(us <= g.factor))
	}

	name, value, ok := r.bestOf(w, g)
	if !ok {
		return ""
	}
	ratio := w.ratio(us, value)
	if g.factor == 0 {
		return fmt.Sprintf("| %s, %d: %s | share of %s | %s times | |\n", w.workload, w.clients, w.unit, g.reference, formatRatio(ratio))
	}
	return fmt.Sprintf("| %s, %d: %s | at least %s times %s (%s) | %s times | %s |\n", w.workload, w.clients, w.unit, formatRatio(g.factor),
		g.reference, name,
		formatRatio(ratio), verdict(ratio >= g.factor))
}

// formatOwnGoal returns the table line for a goal that compares two lockfs workloads, or "" if the
// required measurements are missing.
func (r *results) formatOwnGoal(g ownGoal) string {
	m, measured := r.findCell(g.workload, g.clients, "lockfs").median()
	reference, hasReference := r.findCell(g.reference, g.clients, "lockfs").median()
	if !measured || !hasReference {
		return ""
	}
	ratio := m.OpsPerSecond / reference.OpsPerSecond
	return fmt.Sprintf("| %s, %d: pairs/s | at least %s times %s | %s times | %s |\n", g.workload, g.clients, formatRatio(g.share), g.reference,
		formatRatio(ratio), verdict(ratio >= g.share))
}

func verdict(ok bool) string {
	if ok {
		return "met"
	}
	return "**missed**"
}

// formatRatio formats a ratio with up to two decimals. A ratio of 10 or more is rounded to an
// integer.
func formatRatio(v float64) string {
	if v >= 10 {
		return fmt.Sprintf("%.0f", v)
	}
	return strings.TrimSuffix(strings.TrimRight(fmt.Sprintf("%.2f", v), "0"), ".")
}
