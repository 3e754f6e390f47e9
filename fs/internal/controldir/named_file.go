package controldir

import (
	"syscall"

	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/lockd"
)

// A treeReport is a file in .lockfs that describes the whole tree, as far as its reader may see it.
type treeReport interface {
	// openFor opens the file for a caller who has named the given node, or none if it is 0.
	openFor(f *FS, c *lockd.Call, named uint64, flags uint32) (virtualfile.File, syscall.Errno)
}

var treeReports = map[string]treeReport{"events": eventsFile{}, "jobs": jobsFile{}, "services": servicesFile{}}

// namedFile is a treeReport among the locks of one resource, such as held/db/orders/events or
// held/db/.lock/jobs. Listings omit it. Whoever opens it has supplied the resource's path, and so may
// see the resource even below a directory that they may not list.
type namedFile struct {
	publicFile
	dir  locksDir
	name string // a key of treeReports
}

func (n namedFile) open(f *FS, c *lockd.Call, flags uint32) (virtualfile.File, syscall.Errno) {
	return treeReports[n.name].openFor(f, c, n.dir.ino, flags)
}
