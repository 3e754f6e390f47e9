package cli

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lockfile"
)

// newFilePerms are the permissions of the files that a commit creates. A file gives the group and
// others no access that its --file source denies them.
//
// A commit creates all files with one mode, which must therefore be the narrowest. The files that
// may have a wider one get it afterward, so that no secret is ever readable.
type newFilePerms struct {
	dir       string
	narrowest uint32
	wider     []widerFile
}

type widerFile struct {
	ioc.FileUpdate
	perm uint32
}

// planNewFilePerms returns the permissions for the files that are missing in dir. sources describes
// where the values came from, by file name. The caller must hold EX on dir.
func planNewFilePerms(dir string, files []ioc.FileUpdate, sources map[string]fs.FileInfo) (newFilePerms, error) {
	usual, err := lockfile.NewFilePerm()
	if err != nil {
		return newFilePerms{}, err
	}
	var parent unix.Stat_t
	if err := unix.Stat(dir, &parent); err != nil {
		return newFilePerms{}, err
	}
	group := uint32(os.Getegid())
	if parent.Mode&unix.S_ISGID != 0 {
		group = parent.Gid
	}
	permOf := func(f ioc.FileUpdate) uint32 { return usual & allowedPerm(sources[f.Name], group) }

	p := newFilePerms{dir: dir, narrowest: usual}
	for _, f := range files { // existing files too, because one may be removed before the commit
		p.narrowest &= permOf(f)
	}
	for _, f := range files {
		if !f.SetsValue || permOf(f) == p.narrowest {
			continue
		}
		if _, err := os.Lstat(dir + "/" + f.Name); errors.Is(err, fs.ErrNotExist) {
			p.wider = append(p.wider, widerFile{f, permOf(f)})
		}
	}
	return p, nil
}

// allowedPerm returns the widest permissions for a copy of source that belongs to the given group.
// source is nil for a value from the command line. The owner always keeps its access, which the next
// commit needs.
func allowedPerm(source fs.FileInfo, group uint32) uint32 {
	switch {
	case source == nil:
		return 0o666
	case !source.Mode().IsRegular(): // nothing tells who may read what comes through a pipe
		return 0o600
	}
	perm := uint32(source.Mode().Perm())
	if source.Sys().(*syscall.Stat_t).Gid != group {
		everybody := perm & (perm >> 3) & 0o007
		perm = everybody<<3 | everybody
	}
	return 0o600 | perm
}

// widen gives the new files their own permissions, after the commit.
func (p newFilePerms) widen() error {
	for _, f := range p.wider {
		if err := f.widen(p.dir); err != nil {
			return &ioc.FileError{Name: f.Name, Err: err}
		}
	}
	return nil
}

// widen checks the file's value first. Names can change without a lock, and another file that has
// taken this one's place must keep its mode.
func (f widerFile) widen(dir string) error {
	fd, err := lockfile.OpenExisting(dir+"/"+f.Name, unix.O_NOFOLLOW|unix.O_NONBLOCK)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	value, err := ioc.GetValue(fd)
	if err != nil {
		return err
	}
	if !bytes.Equal(value.Data, f.Value) {
		return errors.New("it has been replaced")
	}
	return unix.Fchmod(fd, f.perm)
}
