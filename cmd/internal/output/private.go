package output

import (
	"fmt"
	"io"
	"os"
)

// MakePrivate prepares w for a secret. If w is a regular file, as after a shell's redirection, it
// removes all permissions of the group and of others. It fails if they remain.
func MakePrivate(w io.Writer) error {
	f, isFile := w.(*os.File)
	if !isFile {
		return nil
	}
	info, err := f.Stat()
	if err != nil || !isShared(info) {
		return err
	}

	// Some file systems ignore the change without an error, so the resulting mode decides.
	_ = f.Chmod(info.Mode().Perm() & 0o700)
	if info, err = f.Stat(); err != nil || !isShared(info) {
		return err
	}
	return fmt.Errorf("the output is a secret, but it goes to a file whose mode %04o cannot be restricted; "+
		"redirect it to a new file of your own", info.Mode().Perm())
}

func isShared(info os.FileInfo) bool { return info.Mode().IsRegular() && info.Mode().Perm()&0o077 != 0 }
