package top

import (
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/lockfs/lockfs/cmd/client"
)

// columns are the headings of the table. The first column is cut if the line is too long.
var columns = []string{"RESOURCE", "MODE", "STATE", "OWNER", "USER", "AGE", "WAITERS", "BLOCKED-BY", "COMMAND"}

// cells returns the texts of a row in the order of columns, safe for a terminal.
func (r row) cells(now time.Time) []string {
	waiters, by := "-", "-"
	if r.waiters > 0 {
		waiters = strconv.Itoa(r.waiters)
	}
	if list := r.BlockedBy(); len(list) > 0 {
		by = client.Printable(list[0])
		if len(list) > 1 {
			by += "+" + strconv.Itoa(len(list)-1)
		}
	}
	return []string{client.Printable(r.Path), r.ModeText(), r.StateText(), client.Printable(r.HolderName()), r.User(),
		client.Age(now, r.Since), waiters, by, r.Command()}
}

// summary returns the line above the table.
func (r *sample) summary() string {
	alive, leader := 0, "none"
	for _, h := range r.hosts {
		if h.Get("state") == "alive" {
			alive++
		}
		if h.Get("role") == "leader" {
			leader = client.Printable(h.Get("host"))
		}
	}
	held, waiting := r.count()
	return fmt.Sprintf("%s  %d of %d hosts alive, leader %s  %d held, %d waiting", r.time.Format(time.TimeOnly), alive, len(r.hosts), leader,
		held, waiting)
}

// minResource is the least width of the first column.
const minResource = 16

// table returns the lines of a table with its headings. It cuts the beginning of resources so that each line fits
// into width, if possible. Width 0 stands for no limit.
func table(rows []row, now time.Time, width int) []string {
	cells := [][]string{columns}
	for _, r := range rows {
		cells = append(cells, r.cells(now))
	}
	wide := make([]int, len(columns))
	for _, line := range cells {
		for i, c := range line {
			wide[i] = max(wide[i], utf8.RuneCountInString(c))
		}
	}
	if width > 0 {
		rest := 0
		for _, w := range wide[1 : len(wide)-1] {
			rest += w + 2
		}
		wide[0] = min(wide[0], max(minResource, width-rest-2-len("COMMAND")))
	}
	lines := make([]string, len(cells))
	for n, line := range cells {
		var b strings.Builder
		for i, c := range line {
			if i == 0 {
				c = cutStart(c, wide[0])
			}
			b.WriteString(c)
			if i < len(line)-1 {
				b.WriteString(strings.Repeat(" ", wide[i]-utf8.RuneCountInString(c)+2))
			}
		}
		lines[n] = b.String()
	}
	return lines
}

// cutStart shortens a text at its beginning.
func cutStart(s string, most int) string {
	r := []rune(s)
	if len(r) <= most {
		return s
	}
	return "…" + string(r[len(r)-most+1:])
}
