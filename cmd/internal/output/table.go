package output

import (
	"bufio"
	"io"
	"iter"
	"slices"
	"strings"
	"unicode/utf8"
)

// MaxColumnWidth is the maximum width of a column, in characters. A longer cell only pushes the
// rest of its own row to the right, so one long path does not make the whole table unreadable.
const MaxColumnWidth = 120

// ColumnWidths returns the width of each column. All rows must have the same number of cells.
func ColumnWidths(rows [][]string) (widths []int) {
	for _, row := range rows {
		if widths == nil {
			widths = make([]int, len(row))
		}
		for i, cell := range row {
			if len(cell) > MaxColumnWidth*utf8.UTFMax {
				continue
			}
			if n := utf8.RuneCountInString(Printable(cell)); n <= MaxColumnWidth {
				widths[i] = max(widths[i], n)
			}
		}
	}
	return widths
}

// TableLines formats rows as lines with aligned columns, two spaces apart. Cells are escaped with
// Printable.
func TableLines(rows [][]string) []string { return slices.Collect(tableLines(rows)) }

func tableLines(rows [][]string) iter.Seq[string] {
	return func(yield func(string) bool) {
		widths := ColumnWidths(rows)
		// Reuse the formatted cell from the row above, since many rows may share a long path.
		above := make([]struct{ cell, text, padding string }, len(widths))
		for n, row := range rows {
			var b strings.Builder
			for i, cell := range row {
				c := &above[i]
				if n == 0 || cell != c.cell {
					c.cell, c.text = cell, Printable(cell)
					c.padding = strings.Repeat(" ", 2+max(0, widths[i]-utf8.RuneCountInString(c.text)))
				}
				b.WriteString(c.text)
				if i < len(row)-1 {
					b.WriteString(c.padding)
				}
			}
			if !yield(b.String()) {
				return
			}
		}
	}
}

// Table writes the lines that TableLines would return, without holding them all in memory.
func Table(w io.Writer, rows [][]string) error {
	out := bufio.NewWriter(w)
	for line := range tableLines(rows) {
		if _, err := out.WriteString(line + "\n"); err != nil {
			return err
		}
	}
	return out.Flush()
}
