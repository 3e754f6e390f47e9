package client

import (
	"fmt"
	"io/fs"

	"github.com/lockfs/lockfs/fs/keyname"
)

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
	return keyname.Of(key), nil
}
