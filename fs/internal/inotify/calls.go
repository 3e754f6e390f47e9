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

// hasCurrentStep reports whether the change that the Emitter is working on still needs its inotify
// events. MarkEmitted can drop that change even after the Emitter has started on it.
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

// isBehind reports whether more than maxAheadOfMove changes are waiting for their inotify events.
//
// This matters for a directory that was moved twice. After the first move's events, the Emitter
// normally leaves it to the second move to tell the kernel the final name. If the Emitter is
// behind, that would take too long, so it makes the kernel look up the final name immediately.
func (r *Emitter) isBehind() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.backlog.Len() > maxAheadOfMove
}

// movesActualDir reports whether the Emitter should rename the real directory to emit the events of
// a move. Otherwise it renames a throwaway inode, and the directory gets no IN_MOVE_SELF. A file
// gets that event from a separate rename, under a second name (see moveSelf), but the kernel allows
// a directory only one name.
//
// The rename must not put the directory back into a parent that it has since left, because ".."
// would then point there again. movesActualDir returns false in that case, unless the kernel would
// itself refuse the move between two directories with ESTALE (__d_unalias).
func (r *Emitter) movesActualDir(s *Step) bool {
	if s.Kind != Move || !s.Entry.Dir || s.Name.isNone() || s.To.isNone() || !r.mount.HasNode(s.Entry.Ino) {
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

// maxAheadOfMove is how many changes may be queued ahead of a directory's move before the Emitter
// takes a shortcut. Normally, it emits the move's events first and then makes the kernel look up
// the new name, because an earlier lookup can suppress IN_MOVE_SELF. With a longer queue, the
// kernel would keep the old name for too long, so the lookup comes first.
const maxAheadOfMove = 32

// lookUpMovedDirs makes the kernel look up moved directories under their new names, without waiting
// for their inotify events. It does so for moves that were queued behind more than maxAheadOfMove
// other changes. Otherwise the kernel would keep the old names for too long.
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
