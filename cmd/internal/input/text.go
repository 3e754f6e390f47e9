package input

import (
	"bytes"
	"encoding/binary"
	"strings"
	"unicode"
	"unicode/utf16"
)

const byteOrderMark = "\ufeff"

// Value strips the stray characters that environment files tend to leave around a value:
// whitespace, a carriage return and invisible format characters. It also strips a pair of quotes,
// because docker's --env-file does not remove them.
func Value(text string) string {
	text = strings.TrimFunc(text, func(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) })
	if isQuoted(text) {
		return text[1 : len(text)-1]
	}
	return text
}

func isQuoted(text string) bool {
	if len(text) < 2 {
		return false
	}
	first, last := text[0], text[len(text)-1]
	return first == last && (first == '"' || first == '\'')
}

// FileText converts a text file to UTF-8 with \n line endings. It decodes UTF-16 with a byte order
// mark, as PowerShell writes it. It removes byte order marks wherever they occur, because a file
// that was concatenated from others can have them in the middle.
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
