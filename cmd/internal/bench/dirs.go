package bench

import (
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
)

// benchDirs are a directory made for the benchmark, as seen through several mounts of one tree.
type benchDirs struct {
	mounts []control.Mount
	dirs   []string
}

// visibleTimeout limits the time until a new directory is visible on another host.
const visibleTimeout = 10 * time.Second

// makeBenchDirs makes a directory below the first of dirs and finds it below the others. Without
// dirs it uses the only mount of this host.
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

// awaitSameDir waits until dir exists and is the same directory as the first one.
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

// addresses returns the directories as addresses for package load.
func (p benchDirs) addresses() (all []string) {
	for _, dir := range p.dirs {
		all = append(all, "open:"+dir)
	}
	return all
}
