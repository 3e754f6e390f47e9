// Package output prints text so that a terminal does not interpret it. Names of files, processes
// and hosts come from other users. They may contain characters that move the cursor of a terminal,
// begin a false line, or reverse the direction of writing. All code that prints such a name goes
// through this package.
package output

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// Printable replaces each character that is not printable, and each byte that is not UTF-8, by its
// escape in Go: \n, \u202e, \xff. A second call changes nothing.
func Printable(s string) string { return escapeUnprintable(s, quoteCharacter) }

func quoteCharacter(character string) string { return strings.Trim(strconv.Quote(character), `"`) }

// escapeUnprintable replaces each character that is not printable, and each byte that is not UTF-8.
func escapeUnprintable(s string, escape func(character string) string) string {
	var b strings.Builder
	var escapes map[string]string // a text may have the same character thousands of times
	copied := 0
	for i := 0; i < len(s); {
		r, size := utf8.DecodeRuneInString(s[i:])
		if character := s[i : i+size]; !unicode.IsPrint(r) || r == utf8.RuneError && size == 1 {
			escaped, isKnown := escapes[character]
			if !isKnown {
				if escapes == nil {
					escapes = make(map[string]string)
				}
				escaped = escape(character)
				escapes[character] = escaped
			}
			b.WriteString(s[copied:i])
			b.WriteString(escaped)
			copied = i + size
		}
		i += size
	}
	if copied == 0 {
		return s
	}
	b.WriteString(s[copied:])
	return b.String()
}

// Linef prints one line for a person, and adds the newline. The whole line is made Printable. Linef
// returns no error, because there would be no other way to show one.
func Linef(w io.Writer, format string, args ...any) {
	fmt.Fprintln(w, Printable(fmt.Sprintf(format, args...)))
}

// JSON prints a value as one line of JSON, through a JSONWriter.
func JSON(w io.Writer, value any) error {
	encoder := json.NewEncoder(JSONWriter{w})
	encoder.SetEscapeHTML(false)
	return encoder.Encode(value)
}

// JSONList prints a list as JSON does, but keeps the text of only one element in memory.
func JSONList[T any](w io.Writer, list []T) error {
	out := bufio.NewWriter(w)
	text := bytes.NewBufferString("[")
	for i := range list {
		if i > 0 {
			text.WriteByte(',')
		}
		if err := JSON(text, list[i]); err != nil {
			return err
		}
		if _, err := out.Write(bytes.TrimSuffix(text.Bytes(), []byte("\n"))); err != nil {
			return err
		}
		text.Reset()
	}
	if _, err := out.WriteString(text.String() + "]\n"); err != nil {
		return err
	}
	return out.Flush()
}

// JSONWriter writes the characters of JSON that are not printable as \uXXXX, which leaves the value
// as it is. Each Write must have whole lines without indentation.
type JSONWriter struct{ To io.Writer }

func (w JSONWriter) Write(lines []byte) (int, error) {
	text := escapeUnprintable(string(lines), func(character string) (escaped string) {
		if character == "\n" {
			return character
		}
		for _, unit := range utf16.Encode([]rune(character)) {
			escaped += fmt.Sprintf(`\u%04x`, unit)
		}
		return escaped
	})
	if _, err := io.WriteString(w.To, text); err != nil {
		return 0, err
	}
	return len(lines), nil
}
