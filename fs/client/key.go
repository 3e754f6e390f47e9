package client

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"net/url"
)

// The file name for a key has at most maxKeyName bytes. A longer name is truncated to keptKeyName
// bytes, and a hash is appended.
const maxKeyName, keptKeyName = 200, 128

// KeyName returns the file name that [Locks] uses for a key. A key is any non-empty string. The
// Python and Node.js packages use the same names.
//
// ASCII letters, digits, "-", "_" and "." are unchanged, so `lockfs run DIR/1234` takes the same
// lock as the key "1234". A leading "." and all other bytes are escaped as %XX, so that no key can
// refer to .lock, another directory or an alias. A very long name is truncated, and a hash of the
// key is appended.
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

// keyOfName is the inverse of KeyName. It fails for a truncated name, and for one that KeyName would
// have spelled differently.
func keyOfName(name string) (key string, isKey bool) {
	key, err := url.PathUnescape(name)
	if err != nil {
		return "", false
	}
	canonical, err := KeyName(key)
	return key, err == nil && canonical == name
}
