package cli

import (
	"cmp"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/lockd/queue"
)

// A conflictFinder finds the locks through which a process blocks a request. The listings name only
// the process, and a server has many locks and requests that have nothing to do with each other.
type conflictFinder struct {
	mount control.Mount
	// nearby has the locks on, above and below a path, by process.
	nearby map[string]map[string][]control.Lock
}

// heldBy returns the locks of a process that conflict with a request. It omits those that the user
// may not see.
func (f conflictFinder) heldBy(process string, request control.Lock) []control.Lock {
	path := resourcePath(request)
	if f.nearby[path] == nil {
		locks, _ := f.mount.Held(path[1:])
		for dir := path; dir != "/"; {
			dir = filepath.Dir(dir)
			locks = append(locks, holdersAt(f.mount, dir)...)
		}
		byProcess := map[string][]control.Lock{}
		for _, l := range locks {
			byProcess[l.HolderName()] = append(byProcess[l.HolderName()], l)
		}
		f.nearby[path] = byProcess
	}
	return conflictsOf(request, f.nearby[path][process])
}

// holdersAt returns the locks on a resource, or none if they cannot be read.
func holdersAt(m control.Mount, path string) []control.Lock {
	isDir, _ := m.IsDir(path[1:])
	locks, _ := resource{mount: m, path: path[1:], isDir: isDir}.holders()
	return locks
}

// conflictsOf returns those of the locks or requests that cannot be held together with a request.
func conflictsOf(request control.Lock, locks []control.Lock) (conflicts []control.Lock) {
	for _, l := range locks {
		if !areCompatible(request, l) {
			conflicts = append(conflicts, l)
		}
	}
	return conflicts
}

func areCompatible(a, b control.Lock) bool {
	switch pathA, pathB := resourcePath(a), resourcePath(b); {
	case (a.Range == "") != (b.Range == ""):
		return true
	case pathA == pathB:
		return queue.Compatible(a.Mode, b.Mode)
	case a.IsMember() || b.IsMember():
		return true
	case isAbove(pathA, pathB):
		return queue.Compatible(a.Mode, b.Mode.Intent())
	case isAbove(pathB, pathA):
		return queue.Compatible(a.Mode.Intent(), b.Mode)
	}
	return true
}

// resourcePath returns the path of the file or directory that l locks. It is the same for all hard
// links.
func resourcePath(l control.Lock) string { return cmp.Or(l.Fields.Get("path"), l.Path) }

func isAbove(dir, path string) bool {
	return dir != path && strings.HasPrefix(path, strings.TrimSuffix(dir, "/")+"/")
}

// mayDelayRelease reports whether a waiting request may be why one of the locks is still held.
func mayDelayRelease(request control.Lock, locks []control.Lock) bool {
	// A conversion is listed with the time of its lock's grant.
	if request.Fields.Get("circle") != "" || request.Fields.Get("converting") != "" {
		return true
	}
	return slices.ContainsFunc(locks, func(l control.Lock) bool {
		if request.HolderName() != l.HolderName() {
			return true // an heir
		}
		waitingTask, holdingTask := request.Fields.Get("task"), l.Fields.Get("task")
		isOfOtherTask := waitingTask != "" && holdingTask != "" && waitingTask != holdingTask
		// A process that took the lock while the request was waiting is not stopped by that wait.
		isOlder := request.Since.Add(clockJitter).Before(l.Since)
		return !isOfOtherTask && !isOlder
	})
}
