package web

import (
	"strings"
	"unicode"

	"github.com/lockfs/lockfs/cmd/internal/output"
)

// typographic has the invisible characters that ordinary text needs: joiners, direction marks, and
// the tags in the flags of regions. The overrides, which can reverse text, are not among them.
var typographic = &unicode.RangeTable{
	R16: []unicode.Range16{{Lo: 0x200c, Hi: 0x200f, Stride: 1}},
	R32: []unicode.Range32{{Lo: 0xe0020, Hi: 0xe007f, Stride: 1}},
}

// printableProse is like output.Printable, for a text that a person has written. It keeps all kinds
// of spaces and the typographic characters. Paths do not, because one could then imitate another.
func printableProse(text string) string {
	var b strings.Builder
	start := 0
	for i, r := range text {
		if unicode.In(r, unicode.Zs, typographic) {
			b.WriteString(output.Printable(text[start:i]))
			b.WriteRune(r)
			start = i + len(string(r))
		}
	}
	return b.String() + output.Printable(text[start:])
}
