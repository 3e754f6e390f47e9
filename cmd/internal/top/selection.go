package top

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// A sortKey is one way of ordering the table.
type sortKey struct {
	name    string
	letter  byte // keyboard key that selects it
	compare func(a, b row) int
}

// sortKeys lists the available orders. The first is the default.
var sortKeys = []sortKey{
	{"age", 'a', func(a, b row) int { return a.startTime().Compare(b.startTime()) }},
	{"waiters", 'w', func(a, b row) int { return cmp.Compare(b.waiters, a.waiters) }},
	{"path", 'p', func(a, b row) int {
		return cmp.Or(strings.Compare(a.Path, b.Path), cmp.Compare(a.QueuePosition, b.QueuePosition))
	}},
	{"mode", 'm', func(a, b row) int { return cmp.Compare(b.Mode, a.Mode) }},
}

// startTime returns the time of the grant or request. A row without a time sorts last.
func (r row) startTime() time.Time {
	if r.Since.IsZero() {
		return time.Unix(1<<40, 0)
	}
	return r.Since
}

// A selection is the user's current filter and sort order.
type selection struct {
	key     int // index in sortKeys
	reverse bool
	filter  string
}

// apply returns the rows that match the filter, sorted. The sort is stable, so ties remain in path
// and queue order.
func (s selection) apply(rows []row) []row {
	list := slices.DeleteFunc(slices.Clone(rows), func(r row) bool { return !r.contains(s.filter) })
	slices.SortStableFunc(list, func(a, b row) int {
		c := sortKeys[s.key].compare(a, b)
		if s.reverse {
			return -c
		}
		return c
	})
	return list
}

// contains reports whether the row's displayed cells contain text, ignoring case.
func (r row) contains(text string) bool {
	if text == "" {
		return true
	}
	all := strings.Join(r.cells(time.Time{}), " ")
	return strings.Contains(strings.ToLower(all), strings.ToLower(text))
}
