package client

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
)

// A name of more than maxKeyName bytes is cut to keptKeyName bytes, and followed by a hash.
const maxKeyName, keptKeyName = 200, 128

// KeyName returns the name of the file that [Locks] locks for a key. The Python and Node.js
// packages use the same names. A key is any non-empty string.
//
// ASCII letters, digits, "-", "_" and a "." that is not the first byte stand for themselves, so
// `lockfs run DIR/1234` excludes the key "1234". Other bytes become %XX, so that no key can name
// .lock, another directory or an alias.
func KeyName(key string) (string, error) {
	if key == "" {
		return "", fmt.Errorf("%w: the key is empty", fs.ErrInvalid)
	}
	var name []byte
	for i, c := range []byte(key) {
		switch {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == '-', c == '_', c == '.' && i > 0:
			name = append(name, c)
		default:
			name = fmt.Appendf(name, "%%%02X", c)
		}
		if len(name) > maxKeyName {
			return fmt.Sprintf("%s~%x", name[:keptKeyName], sha256.Sum256([]byte(key))), nil
		}
	}
	return string(name), nil
}
