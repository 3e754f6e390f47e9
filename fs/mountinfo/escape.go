package mountinfo

import (
	"strconv"
	"strings"
)

// Unescape replaces each backslash with three octal digits by the byte that they stand for.
// Mountinfo and the listings of lockfs escape names this way. Any other backslash stays as it is.
func Unescape(s string) string {
	text, _ := unescape(s)
	return text
}

// UnescapeStrictly is Unescape for text that a user has given. It returns "" and false if a
// backslash has no three octal digits behind it.
func UnescapeStrictly(s string) (string, bool) {
	if text, isValid := unescape(s); isValid {
		return text, true
	}
	return "", false
}

func unescape(s string) (text string, isValid bool) {
	if !strings.Contains(s, `\`) {
		return s, true
	}
	isValid = true
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		if s[i] == '\\' && i+4 <= len(s) {
			if n, err := strconv.ParseUint(s[i+1:i+4], 8, 8); err == nil {
				b.WriteByte(byte(n))
				i += 3
				continue
			}
		}
		isValid = isValid && s[i] != '\\'
		b.WriteByte(s[i])
	}
	return b.String(), isValid
}
