package inotify

import (
	"cmp"
	"errors"
	"strings"

	"golang.org/x/sys/unix"
)

// errUnmounted says that the mount is not at its mount point.
var errUnmounted = errors.New("the mount is not at its mount point")

// maxDepth is larger than the depth of any tree.
const maxDepth = 1024

// pathTo returns the names on the way from the root to a directory, the last one first. A removed
// directory is reached by its number.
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

// namePath is the way to a name from the root.
type namePath struct {
	dir  []string // as from pathTo
	name string   // relative to dir
}

func (r *Emitter) pathOfName(n Name) namePath {
	if n.isNone() {
		return namePath{name: r.mount.UnwatchedPath()}
	}
	return namePath{r.pathTo(n.Parent), n.Name}
}

// callAt runs a function on the Raiser's thread, with descriptors of the root and of the directory
// of a place.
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

// hasCurrentStep reports whether the step that has begun is still to be shown.
func (r *Emitter) hasCurrentStep() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.backlog.CurrentStep() != nil
}

// maxAttempts is how often a step is tried. It fails if another program uses the same name in
// between.
const maxAttempts = 3

// emitNameChange makes the system call of a step.
func (r *Emitter) emitNameChange(s *Step) (err error) {
	first := 0
	if r.movesActualDir(s) {
		first = -maxAttempts // if these attempts fail, the others move a staged node
	}
	for attempt := first; attempt < maxAttempts; attempt++ {
		if (s.Kind == Delete || s.Kind == Move) && !s.Name.isNone() {
			// The kernel must look the name up in the call, and not use its cache.
			r.mount.DropName(s.Name.Parent, s.Name.Name)
		}
		if attempt < 0 && s.Name.Parent != s.To.Parent {
			// If a program has found the directory under its new name, the kernel refuses to find
			// it under the old one. It forgets the new name unless that is still in use.
			r.mount.DropName(s.To.Parent, s.To.Name)
		}
		from, to := r.pathOfName(s.Name), r.pathOfName(s.To)
		r.mu.Lock()
		r.lookedUp, r.movesActual, r.isRenaming = [2]bool{}, attempt < 0, false
		r.mu.Unlock()
		err = r.callAt(from, func(root, dir int) error { return r.makeStepCall(s, root, dir, to) })
		if err == nil || r.isStopped() || !r.hasCurrentStep() {
			break
		}
	}
	if err == nil && s.Kind == Move && s.Entry.Dir && r.mount.HasNode(s.Entry.Ino) {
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
	return err
}

// isBehind reports whether a further move of a directory may be too far away to wait for.
func (r *Emitter) isBehind() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.backlog.Len() > maxAheadOfMove
}

// movesActualDir reports whether the call of a step is to move the directory itself. Nothing else
// raises IN_MOVE_SELF for a directory. The kernel knows a directory by one name only, so it cannot
// be moved by its number as a file can.
//
// The call must not take the directory back to a parent that it has left, since ".." would lead
// there again. In a move between two directories the kernel refuses that itself with ESTALE
// (__d_unalias).
func (r *Emitter) movesActualDir(s *Step) bool {
	if s.Kind != Move || !s.Entry.Dir || s.Name.isNone() || s.To.isNone() || !r.mount.HasNode(s.Entry.Ino) {
		return false
	}
	now, exists := r.tree.NameOf(s.Entry.Ino)
	return exists && (s.Name.Parent == s.To.Parent) == (s.Name.Parent == now.Parent)
}

// lookUp makes the kernel look up a directory that was moved, under its new name. Until then
// getcwd(2) fails in it, and ".." leads to its former parent. No step may be under way.
func (r *Emitter) lookUp(n Name) {
	_ = r.callAt(r.pathOfName(n), func(_, dir int) error { // only the LOOKUP of this call matters
		return unix.Fstatat(dir, n.Name, new(unix.Stat_t), unix.AT_SYMLINK_NOFOLLOW)
	})
}

// maxAheadOfMove is the number of steps for which the lookup of a moved directory may wait. It
// normally follows the events of the move, since it can prevent IN_MOVE_SELF.
const maxAheadOfMove = 32

// lookUpMovedDirs looks up the directories that cannot wait for their steps.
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

// makeStepCall makes the system call of a step. It runs on the Raiser's thread. dir is the directory of
// its Name.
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

// openDir opens a directory below the root with O_PATH. names are those of pathTo.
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

// joinPath joins names, the last one first, to a path. It returns the path in pieces that are short
// enough for a system call.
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
