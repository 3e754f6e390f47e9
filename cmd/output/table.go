package output

import (
	"io"
	"strings"
	"unicode/utf8"
)

// MaxColumnWidth is the most characters that a cell can make its column wide. A longer cell shifts
// the rest of its own row only, so one long path does not make all rows unreadable.
const MaxColumnWidth = 120

// ColumnWidths returns the width of each column of a table. All rows have the same number of cells.
func ColumnWidths(rows [][]string) (widths []int) {
	for _, row := range rows {
		if widths == nil {
			widths = make([]int, len(row))
		}
		for i, cell := range row {
			if n := utf8.RuneCountInString(Printable(cell)); n <= MaxColumnWidth {
				widths[i] = max(widths[i], n)
			}
		}
	}
	return widths
}

// TableLines returns the rows as Printable lines, with the columns aligned and two blanks apart.
func TableLines(rows [][]string) []string {
	widths := ColumnWidths(rows)
	lines := make([]string, len(rows))
	for n, row := range rows {
		var b strings.Builder
		for i, cell := range row {
			cell = Printable(cell)
			b.WriteString(cell)
			if i < len(row)-1 {
				b.WriteString(strings.Repeat(" ", 2+max(0, widths[i]-utf8.RuneCountInString(cell))))
			}
		}
		lines[n] = b.String()
	}
	return lines
}

// Table prints TableLines.
func Table(w io.Writer, rows [][]string) error {
	_, err := io.WriteString(w, strings.Join(TableLines(rows), "\n")+"\n")
	return err
}
