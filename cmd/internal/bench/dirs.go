package bench

import (
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
)

// benchDirs is the benchmark's temporary directory, as seen through each of several mounts of the
// same cluster.
type benchDirs struct {
	mounts []control.Mount
	dirs   []string
}

// visibleTimeout limits how long to wait for a new directory to appear on another host.
const visibleTimeout = 10 * time.Second

// makeBenchDirs creates a temporary directory in dirs[0], and waits for it to appear in each of the
// remaining dirs. If dirs is empty, it uses this host's default mount.
func makeBenchDirs(dirs []string) (benchDirs, error) {
	var p benchDirs
	if len(dirs) == 0 {
		dirs = []string{""}
	}

	for _, dir := range dirs {
		m, rel, err := control.Find("bench", dir)
		if err != nil {
			p.remove()
			return p, err
		}

		below := m.PathInMount(rel)
		if len(p.dirs) == 0 {
			if below, err = os.MkdirTemp(below, "bench."); err != nil {
				return p, exit.Of("bench", dir, err)
			}
		} else {
			below = filepath.Join(below, filepath.Base(p.dirs[0]))
			if err := p.awaitSameDir(below); err != nil {
				p.remove()
				return p, err
			}
		}
		p.mounts, p.dirs = append(p.mounts, m), append(p.dirs, below)
	}
	return p, nil
}

// awaitSameDir waits until dir exists and has the same inode number as p.dirs[0].
func (p benchDirs) awaitSameDir(dir string) error {
	first, err := os.Stat(p.dirs[0])
	if err != nil {
		return exit.Of("bench", p.dirs[0], err)
	}
	for began := time.Now(); time.Since(began) < visibleTimeout; time.Sleep(10 * time.Millisecond) {
		if other, err := os.Stat(dir); err == nil && inode(other) == inode(first) {
			return nil
		}
	}
	return &exit.Error{Op: "bench", Path: filepath.Dir(dir), What: "not the same directory as " + filepath.Dir(p.dirs[0]),
		Do: "pass the same directory on mounts of one cluster", Code: exit.Usage}
}

func inode(i os.FileInfo) uint64 { return i.Sys().(*syscall.Stat_t).Ino }

func (p benchDirs) remove() {
	if len(p.dirs) > 0 {
		os.RemoveAll(p.dirs[0])
	}
}

// addresses returns the directories in the address format that package load expects.
func (p benchDirs) addresses() (all []string) {
	for _, dir := range p.dirs {
		all = append(all, "open:"+dir)
	}
	return all
}
