package output

import "strings"

// maxSafeInteger is 2^53 - 1. JavaScript and jq read every JSON number as a float64, in which larger
// integers run together.
const maxSafeInteger = "9007199254740991"

// quoteLargeIntegers puts quotes around each integer in encoded JSON whose magnitude exceeds
// maxSafeInteger, as RFC 7493 recommends. Fencing tokens are that large after a restore. Working on
// the encoded text covers every field of every type.
func quoteLargeIntegers(text string) string {
	var b strings.Builder
	copied := 0
	for i := 0; i < len(text); {
		switch c := text[i]; {
		case c == '"':
			i = endOfString(text, i)
		case c == '-', isDigit(c):
			end := endOfNumber(text, i)
			if isLargeInteger(text[i:end]) {
				b.WriteString(text[copied:i])
				b.WriteString(`"` + text[i:end] + `"`)
				copied = end
			}
			i = end
		default:
			i++
		}
	}
	if copied == 0 {
		return text
	}
	b.WriteString(text[copied:])
	return b.String()
}

// endOfString returns the index after the string whose opening quote is at start.
func endOfString(text string, start int) int {
	for i := start + 1; i < len(text); i++ {
		switch text[i] {
		case '\\':
			i++
		case '"':
			return i + 1
		}
	}
	return len(text)
}

func endOfNumber(text string, start int) int {
	end := start
	for end < len(text) && strings.IndexByte("0123456789+-.eE", text[end]) >= 0 {
		end++
	}
	return end
}

func isLargeInteger(number string) bool {
	digits := strings.TrimPrefix(number, "-")
	if len(digits) < len(maxSafeInteger) || strings.ContainsAny(digits, ".eE") {
		return false
	}
	return len(digits) > len(maxSafeInteger) || digits > maxSafeInteger
}

func isDigit(c byte) bool { return '0' <= c && c <= '9' }
