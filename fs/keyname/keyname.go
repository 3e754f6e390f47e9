// Package keyname maps an application's keys to the names of their files. The packages for other
// languages use the same mapping; see fs/client/testdata/keys.json.
//
// The Go API of this package has no compatibility promise.
package keyname

import (
	"crypto/sha256"
	"fmt"
	"net/url"
	"regexp"
	"sync"
)

// A name has at most maxLength bytes. A longer one is truncated to keptLength bytes, and a hash of
// the key is appended.
const maxLength, keptLength = 200, 128

// truncatedName is compiled on first use, because every command imports this package.
var truncatedName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(fmt.Sprintf(`^[\w%%-][\w.%%-]{%d}~[0-9a-f]{64}$`, keptLength-1))
})

// Of returns the name of a key's file. The key must not be empty.
func Of(key string) string {
	if isVerbatim(key) {
		return key
	}
	var name []byte
	for i, c := range []byte(key) {
		if isKept(c, i) {
			name = append(name, c)
		} else {
			name = fmt.Appendf(name, "%%%02X", c)
		}
		if len(name) > maxLength {
			return fmt.Sprintf("%s~%x", name[:keptLength], sha256.Sum256([]byte(key)))
		}
	}
	return string(name)
}

// Key is the inverse of Of. It fails for a truncated name, and for one that Of would have spelled
// differently.
func Key(name string) (key string, ok bool) {
	key, err := url.PathUnescape(name)
	return key, err == nil && key != "" && Of(key) == name
}

// IsUnescaped reports whether no key maps to a name, so that it is probably a key itself, such as
// order:7. The names that lockfs uses in a directory of keys do not count.
func IsUnescaped(name string) bool {
	if isVerbatim(name) || name == ".lock" || name == ".queue" {
		return false
	}
	_, isKey := Key(name)
	return !isKey && !truncatedName().MatchString(name)
}

// isVerbatim reports whether a key is its own name.
func isVerbatim(key string) bool {
	for i := range len(key) {
		if !isKept(key[i], i) {
			return false
		}
	}
	return len(key) <= maxLength
}

// isKept reports whether the byte at a position in a key needs no escaping.
func isKept(c byte, position int) bool {
	switch {
	case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == '-', c == '_':
		return true
	}
	return c == '.' && position > 0
}
