package mountinfo

import (
	"strconv"
	"strings"
)

// Unescape decodes octal escapes such as \040, which both mountinfo and lockfs's listings use in
// names. Any other backslash is left unchanged.
func Unescape(s string) string {
	text, _ := unescape(s)
	return text
}

// UnescapeStrictly is like Unescape, but for user input: it returns "" and false if a backslash
// does not start a three-digit octal escape.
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
