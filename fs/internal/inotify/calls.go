package inotify

import (
	"cmp"
	"errors"
	"strings"

	"golang.org/x/sys/unix"
)

// errUnmounted means that the mount can no longer be reached at its mount point.
var errUnmounted = errors.New("the mount is not at its mount point")

// maxDepth is larger than the depth of any tree.
const maxDepth = 1024

// pathTo returns the components of a directory's path, in reverse order. A deleted directory has no
// name, so it is addressed by its inode number instead (see Mount.PathByNumber).
func (r *Emitter) pathTo(dir uint64) (names []string) {
	for range maxDepth {
		if dir == r.tree.Root() {
			return names
		}
		n, ok := r.tree.NameOf(dir)
		if !ok {
			break
		}
		names = append(names, n.Name)
		dir = n.Parent
	}
	return append(names, r.mount.PathByNumber(dir))
}

// namePath is a path from the mount's root, split into a directory and a name.
type namePath struct {
	dir  []string // components in reverse order, as returned by pathTo
	name string   // relative to dir
}

func (r *Emitter) pathOfName(n Name) namePath {
	if n.isNone() {
		return namePath{name: r.mount.UnwatchedPath()}
	}
	return namePath{r.pathTo(n.Parent), n.Name}
}

// callAt runs a callback on the Emitter's thread. The callback receives two descriptors: one for
// the mount's root, and one for the directory part of the path p.
func (r *Emitter) callAt(p namePath, call func(root, dir int) error) (err error) {
	r.thread.Do(func() {
		root, ok := r.mount.OpenRoot()
		if !ok {
			err = errUnmounted
			return
		}
		defer unix.Close(root)
		var dir int
		if dir, err = openDir(root, p.dir); err == nil {
			defer unix.Close(dir)
			err = call(root, dir)
		}
	})
	return err
}

// hasCurrentStep reports whether the [Step] in progress still needs to be emitted. A step can be
// canceled midway if a local program changes the same name.
func (r *Emitter) hasCurrentStep() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.backlog.CurrentStep() != nil
}

// maxAttempts is how many times the Emitter attempts the system call that generates an inotify
// event. The call can fail if another program uses the same name concurrently.
const maxAttempts = 3

// emitNameChange generates the inotify events for a change of kind Create, Delete, Move or
// DeleteSelf. It makes the matching system call on the mount, and retries if the call fails.
func (r *Emitter) emitNameChange(s *Step) (err error) {
	first := 0
	if r.movesActualDir(s) {
		first = -maxAttempts // negative attempts move the real directory, the rest a staged node
	}

	for attempt := first; attempt < maxAttempts; attempt++ {
		if (s.Kind == Delete || s.Kind == Move) && !s.Name.isNone() {
			// Force the kernel to look up the name during the call instead of using its cache.
			r.mount.DropName(s.Name.Parent, s.Name.Name)
		}
		if attempt < 0 && s.Name.Parent != s.To.Parent {
			// If a program has already seen the directory under its new name, the kernel refuses to
			// resolve the old one. So make the kernel drop the new name, which works unless that
			// name is still in use.
			r.mount.DropName(s.To.Parent, s.To.Name)
		}

		from, to := r.pathOfName(s.Name), r.pathOfName(s.To)
		r.mu.Lock()
		r.lookedUp = [2]bool{}
		r.movesActual = attempt < 0
		r.isRenaming = false
		r.mu.Unlock()
		err = r.callAt(from, func(root, dir int) error { return r.makeStepCall(s, root, dir, to) })
		if err == nil || r.isStopped() || !r.hasCurrentStep() {
			break
		}
	}

	if err == nil && s.isDirMove() && r.mount.HasNode(s.Entry.Ino) {
		r.finishDirMove(s)
	}
	return err
}

// finishDirMove completes the step s, which has moved a directory that the kernel has cached.
func (r *Emitter) finishDirMove(s *Step) {
	r.mu.Lock()
	if r.movesActual {
		r.backlog.MarkMovedSelf(s)
	}
	r.backlog.FinishStep()
	r.mu.Unlock()
	if n, ok := r.tree.NameOf(s.Entry.Ino); ok && (n == s.To || r.isBehind()) {
		r.lookUp(n)
	}
}

// isBehind reports whether so many changes are queued that a moved directory should not wait its
// turn. The Emitter then makes the kernel look up the directory's current name immediately, even if
// the events for its latest move are still queued. See maxAheadOfMove.
func (r *Emitter) isBehind() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.backlog.Len() > maxAheadOfMove
}

// movesActualDir reports whether the Emitter should emit the move s by renaming the real directory.
// The Emitter normally renames a placeholder inode, but only renaming the real directory gives its
// watchers IN_MOVE_SELF.
//
// That is unsafe if the directory has since moved to a different parent, because the rename would
// make ".." point to a former parent. If s itself is a move between parents, the kernel prevents
// this by failing with ESTALE (see __d_unalias). For other moves, movesActualDir must return false.
func (r *Emitter) movesActualDir(s *Step) bool {
	if !s.isDirMove() {
		return false
	}
	hasBothNames := !s.Name.isNone() && !s.To.isNone()
	if !hasBothNames || !r.mount.HasNode(s.Entry.Ino) {
		return false
	}
	now, exists := r.tree.NameOf(s.Entry.Ino)
	return exists && (s.Name.Parent == s.To.Parent) == (s.Name.Parent == now.Parent)
}

// lookUp makes the kernel look up a moved directory under its new name. Until that happens,
// getcwd(2) fails inside the directory, and ".." still leads to its old parent. lookUp must not be
// called between Backlog.StartStep and Backlog.FinishStep.
func (r *Emitter) lookUp(n Name) {
	_ = r.callAt(r.pathOfName(n), func(_, dir int) error { // only the resulting LOOKUP matters
		return unix.Fstatat(dir, n.Name, new(unix.Stat_t), unix.AT_SYMLINK_NOFOLLOW)
	})
}

// maxAheadOfMove is the longest backlog that a moved directory waits for before the kernel learns
// its new name. Waiting is preferable, because the directory may miss IN_MOVE_SELF if the kernel
// looks up the new name before the move's events are emitted. Behind a longer backlog, however, the
// kernel would keep the old name for too long.
const maxAheadOfMove = 32

// lookUpMovedDirs makes the kernel learn the new names of directories that moved while the backlog
// was long. The kernel normally learns a new name when the move's inotify events are emitted, but
// that would take too long. See maxAheadOfMove.
func (r *Emitter) lookUpMovedDirs() {
	r.mu.Lock()
	dirs, index := r.movedDirs, r.index
	r.movedDirs = nil
	r.mu.Unlock()
	for _, dir := range dirs {
		r.runAfterInvalidations(index, func() {
			if n, ok := r.tree.NameOf(dir); ok && r.mount.HasNode(dir) {
				r.lookUp(n)
			}
		})
	}
}

// makeStepCall makes the system call that generates the inotify events for the change s. It runs on
// the Emitter's thread. dir is a descriptor for the directory that contains s.Name.
func (r *Emitter) makeStepCall(s *Step, root, dir int, to namePath) error {
	switch {
	case s.Kind == DeleteSelf:
		return unix.Unlinkat(root, r.mount.PathByNumber(s.Entry.Ino), removeFlags(s.Entry.Dir))
	case s.Kind == Move:
		target, err := openDir(root, to.dir)
		if err != nil {
			return err
		}
		defer unix.Close(target)
		r.mu.Lock()
		r.isRenaming = true
		r.mu.Unlock()
		return unix.Renameat(dir, cmp.Or(s.Name.Name, r.mount.UnwatchedPath()), target, to.name)
	case s.Kind == Delete:
		return unix.Unlinkat(dir, s.Name.Name, removeFlags(s.Entry.Dir))
	case s.Entry.Dir:
		return unix.Mkdirat(dir, s.Name.Name, 0o700)
	}
	return unix.Mknodat(dir, s.Name.Name, unix.S_IFREG|0o600, 0)
}

func removeFlags(dir bool) int {
	if dir {
		return unix.AT_REMOVEDIR
	}
	return 0
}

// openDir opens a directory with O_PATH. The names argument is its path relative to the root
// descriptor, as returned by pathTo.
func openDir(root int, names []string) (fd int, err error) {
	how := unix.OpenHow{
		Flags:   unix.O_PATH | unix.O_DIRECTORY | unix.O_CLOEXEC,
		Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS | unix.RESOLVE_NO_MAGICLINKS | unix.RESOLVE_NO_XDEV,
	}
	fd = root
	for i, path := range joinPath(names) {
		next, err := unix.Openat2(fd, path, &how)
		if i > 0 {
			_ = unix.Close(fd)
		}
		if err != nil {
			return -1, err
		}
		fd = next
	}
	return fd, nil
}

// joinPath joins path components, which are given from last to first. It splits the path into
// pieces shorter than PATH_MAX, to be opened one after another.
func joinPath(names []string) (pieces []string) {
	if len(names) == 0 {
		return []string{"."}
	}
	var b strings.Builder
	for i := len(names) - 1; i >= 0; i-- {
		if b.Len()+1+len(names[i]) >= unix.PathMax {
			pieces = append(pieces, b.String())
			b.Reset()
		}
		if b.Len() > 0 {
			b.WriteByte('/')
		}
		b.WriteString(names[i])
	}
	return append(pieces, b.String())
}
