package input

import (
	"bytes"
	"encoding/binary"
	"strings"
	"unicode"
	"unicode/utf16"
)

const byteOrderMark = "\ufeff"

// Value returns the value of a variable or a setting without what a file of variables leaves around
// it: blanks, a carriage return, and a pair of quotes, which docker's --env-file keeps.
func Value(text string) string {
	text = strings.TrimFunc(text, func(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) })
	if last := len(text) - 1; last > 0 && text[0] == text[last] && (text[0] == '"' || text[0] == '\'') {
		return text[1:last]
	}
	return text
}

// FileText returns the contents of a text file in UTF-8, with lines that end in \n. It decodes
// UTF-16 that has a byte order mark, as PowerShell writes it. It removes all byte order marks,
// since cat(1) leaves one in the middle.
func FileText(contents []byte) []byte {
	for _, order := range []binary.ByteOrder{binary.LittleEndian, binary.BigEndian} {
		if len(contents) >= 2 && order.Uint16(contents) == 0xfeff {
			units := make([]uint16, len(contents)/2)
			for i := range units {
				units[i] = order.Uint16(contents[2*i:])
			}
			contents = []byte(string(utf16.Decode(units)))
		}
	}
	for _, pair := range [][2]string{{byteOrderMark, ""}, {"\r\n", "\n"}, {"\r", "\n"}} {
		contents = bytes.ReplaceAll(contents, []byte(pair[0]), []byte(pair[1]))
	}
	return contents
}
