package mountpoint

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"time"

	"github.com/lockfs/lockfs/fs/mountinfo"
)

// A stray is what a script leaves in a bare mount point when it locks a file there by mistake: an
// empty file, or a directory that contains only strays.

// asidePrefix starts the name of a subdirectory to which strays were moved. It lies inside the mount
// point, because the parent may be read-only or on another file system.
const asidePrefix = ".moved-aside-"

// A ContentsError means that a directory contains more than strays.
type ContentsError struct {
	Name string // an example, relative to the directory
}

func (e *ContentsError) Error() string {
	return fmt.Sprintf("the directory contains data, such as %q", e.Name)
}

// listStrays returns the names of the directory's entries, except for what was moved aside earlier.
// It returns a [ContentsError] unless all of them are strays.
func (d *bareDirectory) listStrays() ([]string, error) {
	mounts, err := mountinfo.Read()
	if err != nil {
		return nil, err
	}
	isMountPoint := map[string]bool{}
	for _, m := range mounts {
		isMountPoint[m.Point] = true
	}

	var strays []string
	err = fs.WalkDir(d.root.FS(), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		if entry.IsDir() && strings.HasPrefix(name, asidePrefix) {
			return fs.SkipDir
		}
		belongsToFileSystem := isMountPoint[filepath.Join(d.place.Path, name)] || name == "lost+found"
		if belongsToFileSystem || !isDirectoryOrEmptyFile(entry) {
			return &ContentsError{Name: name}
		}
		if !strings.Contains(name, "/") {
			strays = append(strays, name)
		}
		return nil
	})
	return strays, err
}

func isDirectoryOrEmptyFile(entry fs.DirEntry) bool {
	if entry.IsDir() {
		return true
	}
	info, err := entry.Info()
	return err == nil && info.Mode().IsRegular() && info.Size() == 0
}

// moveAside moves entries into a new subdirectory, and records that in p.
func (d *bareDirectory) moveAside(names []string, p *Protection) error {
	aside := asidePrefix + time.Now().UTC().Format("20060102T150405.000000Z")
	if err := d.root.Mkdir(aside, 0o700); err != nil {
		return err
	}
	p.MovedTo = aside
	for _, name := range names {
		if err := d.root.Rename(name, filepath.Join(aside, name)); err != nil {
			return err
		}
		p.MovedFiles = append(p.MovedFiles, name)
	}
	return nil
}
