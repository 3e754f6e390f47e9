// This file keeps a daemon's fence table in /dev/shm, where the next daemon finds it after a stop or a
// crash. On a cluster's only host, it lists holders that are still running.

package fence

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/fence/search"
	"github.com/lockfs/lockfs/lockd/boottime"
	"github.com/lockfs/lockfs/lockd/fencetable"
	"github.com/lockfs/lockfs/lockd/state"
)

// tablePrefix must stay as it is, because it also finds the tables of version 0.13.
const tablePrefix = "/dev/shm/lockfs-roster-"

// A tableFile is locked with flock(2) for as long as its daemon or its guard is running.
type tableFile struct {
	*os.File
	prefix string // of the paths of all fence tables of the data directory
	path   string // empty if the file has no name
}

// createTable returns a fence table in a file without a name, so that a reload that fails leaves
// nothing behind. If /dev/shm is missing or full, it uses anonymous memory, which the next daemon
// cannot find.
func createTable(dataDir string) (*tableFile, *fencetable.Table, error) {
	prefix, err := findTablePrefix(dataDir)
	if err != nil {
		return nil, nil, err
	}
	f := &tableFile{prefix: prefix}
	r, err := f.create(unix.Open(filepath.Dir(tablePrefix), unix.O_TMPFILE|unix.O_RDWR|unix.O_CLOEXEC, 0o600))
	if err != nil {
		r, err = f.create(unix.MemfdCreate("fence-table", unix.MFD_CLOEXEC))
	}
	return f, r, err
}

// create makes a fence table of an empty file, given the result of opening it.
func (f *tableFile) create(fd int, err error) (*fencetable.Table, error) {
	if err != nil {
		return nil, fmt.Errorf("create shared memory: %w", err)
	}
	f.File = os.NewFile(uintptr(fd), "fence-table")
	_ = unix.Flock(fd, unix.LOCK_EX) // nobody else has the file yet
	r, err := fencetable.Create(f.File)
	if err != nil {
		f.Close()
	}
	return r, err
}

// retireOthers retires the fence table of the daemon that this one has taken over from. That daemon
// does so too, but may be killed first.
func (f *tableFile) retireOthers() {
	paths, _ := filepath.Glob(f.prefix + "*") // the pattern is valid
	for _, path := range paths {
		file, _ := openOwnFile(path)
		if file == nil {
			continue
		}
		if former, err := fencetable.OpenFormer(file); err == nil {
			former.IsRetired.Store(true)
			former.Unmap()
		}
		file.Close()
	}
}

// openOwnFile opens a fence table. It returns nil if the file is gone, or another user could have
// written it.
func openOwnFile(path string) (file *os.File, modified time.Time) {
	file, err := os.OpenFile(path, os.O_RDWR|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, modified
	}
	var st unix.Stat_t
	if unix.Fstat(int(file.Fd()), &st) != nil || st.Mode != unix.S_IFREG|0o600 || int(st.Uid) != os.Geteuid() {
		file.Close()
		return nil, modified
	}
	return file, time.Unix(st.Mtim.Unix())
}

// publish gives the file its name, unless there is no /dev/shm.
func (f *tableFile) publish(host string) {
	path := f.prefix + formatTableName(host)
	if unix.Linkat(unix.AT_FDCWD, fmt.Sprint("/proc/self/fd/", f.Fd()), unix.AT_FDCWD, path, unix.AT_SYMLINK_FOLLOW) == nil {
		f.path = path
	}
}

// InheritHolders waits for the guards of the data directory's earlier daemons, and takes over the
// holders that they have left running. It must be called before Start, and not during a reload.
//
// The wait keeps this daemon from closing the previous session while a holder's child, which need not
// have the descriptor, is still in its grace period.
func (c *Client) InheritHolders() {
	g := c.defaultGuard
	if g == nil {
		return
	}
	paths, _ := filepath.Glob(tablePrefix + "*") // the pattern is valid
	for _, path := range paths {
		if err := g.readFormerTable(path); err != nil {
			g.log.Warn("cannot tell whether the previous daemon has left holders running", "fence-table", path, "err", err)
		}
	}
}

// readFormerTable copies the holders from a fence table of this data directory, and removes it. It
// removes a fence table of another data directory if that is old and has no holders left.
func (g *defaultGuard) readFormerTable(path string) error {
	file, modified := openOwnFile(path)
	if file == nil {
		return nil
	}
	defer file.Close()
	isOwn := strings.HasPrefix(path, g.file.prefix)
	isOld := time.Since(modified) > state.MaxTTL
	if !isOwn && (!isOld || unix.Flock(int(file.Fd()), unix.LOCK_EX|unix.LOCK_NB) != nil) {
		return nil
	}

	former, err := fencetable.OpenFormer(file)
	if err != nil {
		_ = os.Remove(path) // so that it is reported only once
		return err
	}
	defer former.Unmap()
	if isOwn {
		awaitGuard(file, former)
	}
	grants, inUse := findRunningHolders(former)
	if !isOwn && len(grants) > 0 {
		return nil
	}
	if err := g.copyHolders(former, grants, inUse); err != nil {
		return err
	}
	_ = os.Remove(path) // its guard may have done so
	return nil
}

// awaitGuard waits until a fence table's guard and standbys have finished, or have had all the time
// that they may take.
func awaitGuard(file *os.File, former *fencetable.Table) {
	_, ttl := former.Lease()
	for began := time.Now(); !former.IsRetired.Load() && time.Since(began) < ttl/2; time.Sleep(5 * time.Millisecond) {
		if !hasStandby(file) && unix.Flock(int(file.Fd()), unix.LOCK_EX|unix.LOCK_NB) == nil {
			return
		}
	}
}

// findRunningHolders returns a fence table's grants whose file some process still has open, and
// those files.
func findRunningHolders(former *fencetable.Table) (grants []fencetable.Copy[fencetable.Grant], inUse map[fencetable.FileID]bool) {
	var all []fencetable.Copy[fencetable.Grant]
	var files []fencetable.FileID
	for grant := range fencetable.All[fencetable.Grant](former) {
		if grant.Flags.Has(fencetable.Held) && !former.IsRetired.Load() {
			all = append(all, grant.Copy)
			files = append(files, grant.Data.File)
		}
	}
	inUse = search.InUse(files)
	for _, grant := range all {
		if inUse[grant.Data.File] {
			grants = append(grants, grant)
		}
	}
	return grants, inUse
}

// copyHolders adds an earlier daemon's grants to the fence table, with all open files of their inodes.
func (g *defaultGuard) copyHolders(former *fencetable.Table, grants []fencetable.Copy[fencetable.Grant], inUse map[fencetable.FileID]bool) error {
	inodes := map[fencetable.FileID]bool{}
	for id := range inUse {
		inodes[fencetable.FileID{Dev: id.Dev, Node: id.Node}] = true
	}
	for file := range fencetable.All[fencetable.File](former) {
		if !inodes[fencetable.FileID{Dev: file.Data.ID.Dev, Node: file.Data.ID.Node}] {
			continue
		}
		file.Flags |= fencetable.Disconnected
		if _, err := fencetable.Add(g.table, file.Copy); err != nil {
			return err
		}
	}

	for _, grant := range grants {
		g.table.IsAlone.Store(former.IsAlone.Load()) // until this daemon has read its log
		if !grant.Flags.Has(fencetable.Lost) {       // the guard was killed too
			grant.Data.LostAt, grant.Data.Cause = boottime.Now(), fencetable.DaemonDied
		}
		grant.Flags = grant.Flags&^(fencetable.Due|fencetable.Terminating) | fencetable.Lost
		if _, err := fencetable.Add(g.table, grant); err != nil {
			return err
		}
	}
	return nil
}
