package top

import (
	"fmt"
	"strconv"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/output"
)

// columns are the table's headings. The first column is truncated if a line is too long.
var columns = []string{"RESOURCE", "MODE", "STATE", "OWNER", "USER", "AGE", "WAITERS", "BLOCKED-BY", "COMMAND"}

// cells returns the row's text for each of the columns, escaped for a terminal.
func (r row) cells(now time.Time) []string {
	waiters, by := "-", "-"
	if r.waiters > 0 {
		waiters = strconv.Itoa(r.waiters)
	}
	if list := r.BlockedBy(); len(list) > 0 {
		by = output.Printable(list[0])
		if len(list) > 1 {
			by += "+" + strconv.Itoa(len(list)-1)
		}
	}
	return []string{output.Printable(r.Path), r.ModeText(), r.StateText(), output.Printable(r.HolderName()), r.User(),
		control.Age(now, r.Since), waiters, by, r.Command()}
}

// summary returns the line above the table.
func (r *sample) summary() string {
	alive, leader := 0, "none"
	for _, h := range r.hosts {
		if h.Get("state") == "alive" {
			alive++
		}
		if h.Get("role") == "leader" {
			leader = output.Printable(h.Get("host"))
		}
	}
	held, waiting := r.count()
	locks := fmt.Sprintf("%d held, %d waiting", held, waiting)
	if r.hasNoLease {
		locks = "locks unknown: no lease"
	} else if r.staleReason != "" {
		locks = "no quorum; last known: " + locks
	}
	return fmt.Sprintf("%s  %d of %d hosts alive, leader %s  %s", r.time.Format(time.TimeOnly), alive, len(r.hosts), leader, locks)
}

// minResource is the width below which the RESOURCE column is never truncated.
const minResource = 16

// table formats rows as lines, preceded by the headings. It truncates the start of resource paths
// to make each line fit in width, if possible. A width of 0 means no limit.
func table(rows []row, now time.Time, width int) []string {
	cells := [][]string{columns}
	for _, r := range rows {
		cells = append(cells, r.cells(now))
	}
	if width > 0 {
		rest := 0
		for _, w := range output.ColumnWidths(cells)[1 : len(columns)-1] {
			rest += w + 2
		}
		for _, line := range cells {
			line[0] = truncateStart(line[0], min(output.MaxColumnWidth, max(minResource, width-rest-2-len("COMMAND"))))
		}
	}
	return output.TableLines(cells)
}

// truncateStart limits s to the given number of characters, by replacing its start with an
// ellipsis.
func truncateStart(s string, most int) string {
	r := []rune(s)
	if len(r) <= most {
		return s
	}
	return "…" + string(r[len(r)-most+1:])
}
