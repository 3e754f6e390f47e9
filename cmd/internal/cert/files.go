package cert

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/lockfs/lockfs/cluster/atomicfile"
)

// ReadSecret reads a file that contains a key or secret. It fails if other users have access to
// the file (see keyAccess.isPrivateFor).
func ReadSecret(name string) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() || info.Size() > 1<<20 {
		return nil, &fs.PathError{Op: "read", Path: name, Err: fmt.Errorf("it is not a key file")}
	}
	access := keyAccess{owner: info.Sys().(*syscall.Stat_t).Uid, perm: info.Mode().Perm()}
	if !access.isPrivateFor(os.Geteuid()) {
		return nil, fmt.Errorf("%s has mode %04o, so other users may read the key; run chmod 600 %s", name, access.perm, name)
	}

	text := make([]byte, info.Size())
	n, err := f.ReadAt(text, 0)
	if err != nil && n < len(text) {
		return nil, err
	}
	return text, nil
}

// keyAccess says who can open a key file.
type keyAccess struct {
	owner uint32
	perm  fs.FileMode
}

// isPrivateFor reports whether a process that runs as uid may use the key. Normally only the owner
// may have access. Root may also let an unprivileged daemon read it through the file's group,
// because that is how Kubernetes passes a Secret to a pod.
func (a keyAccess) isPrivateFor(uid int) bool {
	if a.owner == 0 && uid != 0 {
		return a.perm&0o037 == 0
	}
	return a.perm&0o077 == 0
}

// WriteNew creates a file with the given permissions, regardless of the umask, and syncs it to
// disk. It fails if the file exists.
func WriteNew(name string, text []byte, mode os.FileMode) (err error) {
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	defer func() {
		if err = errors.Join(err, f.Close()); err != nil {
			os.Remove(name)
		}
	}()
	_, err = f.Write(text)
	return errors.Join(err, f.Chmod(mode), f.Sync(), atomicfile.SyncDir(filepath.Dir(name)))
}

// Write stores the certificate and its key in new files. If either write fails, neither file is
// left behind.
func (p Pair) Write(cert, key string) error {
	if err := WriteNew(key, p.Key, 0o600); err != nil {
		return err
	}
	if err := WriteNew(cert, p.Cert, 0o644); err != nil {
		os.Remove(key)
		return err
	}
	return nil
}
