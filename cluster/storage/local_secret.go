package storage

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cluster/atomicfile"
)

// A host without TLS keeps a local secret in its data directory, and its peers prove that they can
// read it (see package wire). Nothing stored depends on the secret, so a damaged one is replaced.

// localSecretSize is the length of a local secret, which is a result of NewID.
const localSecretSize = 32

// LocalSecretPath returns the path of a data directory's local secret.
func LocalSecretPath(dir string) string { return filepath.Join(dir, localSecretName) }

// ReadLocalSecret returns a data directory's local secret. The directory may be one that an
// untrusted peer has named, so nothing is opened but a small private file with the secret's name.
func ReadLocalSecret(dir string) ([]byte, error) {
	path := LocalSecretPath(dir)
	info, err := os.Lstat(path)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() || info.Size() != localSecretSize || info.Mode().Perm()&0o077 != 0 {
		return nil, fmt.Errorf("%s is damaged, or not private", path)
	}

	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_NOCTTY, 0)
	if err != nil {
		return nil, err
	}
	secret := make([]byte, localSecretSize)
	_, err = io.ReadFull(f, secret)
	return secret, errors.Join(err, f.Close())
}

// MakeLocalSecret stores a new local secret, and returns it even if it could not be stored.
func (d *LockedDirectory) MakeLocalSecret() ([]byte, error) {
	secret := []byte(NewID())
	return secret, atomicfile.Write(LocalSecretPath(d.Path), secret, 0o600)
}
