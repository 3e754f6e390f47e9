// Package output prints untrusted text safely. The names of files, processes and hosts come from
// other users, and may contain characters that move a terminal's cursor, fake a new line, or
// reverse the text direction. All code that prints such names must go through this package.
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

// Printable replaces unprintable characters and invalid UTF-8 bytes with Go escapes such as \n,
// \u202e and \xff. It is idempotent.
func Printable(s string) string { return escapeUnprintable(s, quoteCharacter) }

func quoteCharacter(character string) string { return strings.Trim(strconv.Quote(character), `"`) }

// escapeUnprintable replaces each unprintable character and each invalid UTF-8 byte in s with the
// text that the callback returns for it.
func escapeUnprintable(s string, escape func(character string) string) string {
	var b strings.Builder
	var escapes map[string]string // cached, since a character may repeat thousands of times
	copied := 0
	for i := 0; i < len(s); {
		r, size := utf8.DecodeRuneInString(s[i:])
		isInvalidByte := r == utf8.RuneError && size == 1
		if !unicode.IsPrint(r) || isInvalidByte {
			character := s[i : i+size]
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

// Linef formats a line, escapes it with Printable, and writes it with a newline. It ignores write
// errors, because there would be nowhere to report them.
func Linef(w io.Writer, format string, args ...any) {
	fmt.Fprintln(w, Printable(fmt.Sprintf(format, args...)))
}

// JSON prints value as one line of JSON, through a [JSONWriter].
func JSON(w io.Writer, value any) error {
	encoder := json.NewEncoder(JSONWriter{w})
	encoder.SetEscapeHTML(false)
	return encoder.Encode(value)
}

// JSONList prints a list as a one-line JSON array. It is like the JSON function, but encodes one
// element at a time to save memory.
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

// JSONWriter prepares encoded JSON for other programs. It escapes unprintable characters as \uXXXX,
// which does not change the decoded value, and turns large integers into strings (see
// quoteLargeIntegers). Each Write must consist of complete, unindented lines.
type JSONWriter struct{ To io.Writer }

func (w JSONWriter) Write(lines []byte) (int, error) {
	text := escapeUnprintable(quoteLargeIntegers(string(lines)), func(character string) (escaped string) {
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
