package fs

import (
	"cmp"
	"errors"
	"syscall"

	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// valueUpdater commits several values atomically; see ioc.Update. The kernel never sees the file
// names, so it checks all permissions itself.
type valueUpdater struct {
	*core
	nameRules *nameRules
	writer    *valueWriter
}

// ioctlUpdate handles CmdUpdate, which atomically writes several files (see [ioc.Update]). The
// request arrives in pieces, and is committed after the last one. ioctlUpdate fills in the reply
// even on error, to tell the caller which file is at fault.
func (vu *valueUpdater) ioctlUpdate(c *lockd.Call, h *handle, payload, reply []byte) syscall.Errno {
	var position int
	defer func() { ioc.Value{Offset: uint64(position)}.Encode(reply) }()
	v, err := ioc.DecodeValue(payload)
	switch {
	case err != nil:
		return syscall.EINVAL
	case vu.options.Restrictions.ReadOnly:
		return syscall.EROFS
	case v.Size > ioc.MaxUpdateSize:
		return syscall.E2BIG
	}

	if errno := h.lockTurnstile.Enter(c, false); errno != 0 { // keeps the lock's mode from changing
		return errno
	}
	defer h.lockTurnstile.Leave()
	switch {
	case h.isLost(0):
		return syscall.EIO
	case h.lock.Mode() != queue.EX:
		return syscall.EACCES
	}

	encoding, isComplete, errno := vu.writer.addPiece(c, h, v)
	if !isComplete {
		return errno
	}
	u, err := ioc.DecodeUpdate(encoding)
	switch {
	case err != nil:
		return syscall.EINVAL
	case len(u.Files) > ioc.MaxUpdateFiles:
		return syscall.E2BIG
	}
	position, errno = vu.commitUpdate(c, h, u)
	return errno
}

// commitUpdate commits an update. On error, position is the 1-based index of the offending file, or
// 0 if no single file is at fault.
func (vu *valueUpdater) commitUpdate(c *lockd.Call, h *handle, u ioc.Update) (position int, e syscall.Errno) {
	// For an ioctl(2), the kernel neither emits inotify events nor invalidates its caches.
	c.Origin = nil

	// Names, and values in the posix view, can change without a lock. A failed check is therefore
	// reported only after a linearizable read has confirmed that our view is current.
	for attempt := range maxRetries {
		op, position, e := vu.prepareUpdate(c, h, u)
		if e == 0 {
			if e := vu.dropSetIDBitsOfUpdate(c, op); e != 0 {
				return 0, e
			}
			if err := vu.host.Update(c, &h.lock, op); !errors.Is(err, state.Stale) {
				return 0, errno(err, treeCall)
			}
		} else if attempt > 0 {
			return position, e
		} else if err := vu.host.AwaitLinearizable(c); err != nil {
			return 0, errno(err, treeCall)
		}
	}
	return 0, syscall.EBUSY
}

// dropSetIDBitsOfUpdate calls dropSetIDBits for each file whose value the update sets.
func (vu *valueUpdater) dropSetIDBitsOfUpdate(c *lockd.Call, op *statepb.Update) syscall.Errno {
	for _, file := range op.Files {
		if file.Value == nil {
			continue
		}
		if errno := vu.writer.dropSetIDBits(c, file.Ino); errno != 0 {
			return errno
		}
	}
	return 0
}

// prepareUpdate validates an update and returns its log command. On error, position is the 1-based
// index of the offending file, or 0.
func (vu *valueUpdater) prepareUpdate(c *lockd.Call, h *handle, u ioc.Update) (op *statepb.Update, position int, e syscall.Errno) {
	v := vu.host.View()
	dir := v.Node(h.ino)
	switch {
	case dir == nil || !dir.Dir:
		return nil, 0, syscall.ENOTDIR
	case vu.rules.hasDomains:
		return nil, 0, syscall.EPERM
	case !vu.permissions.VisibilityOf(c).User.MaySearch(dir):
		return nil, 0, syscall.EACCES
	case dir.Ephemeral: // each value would vanish with its next lock
		return nil, 0, syscall.EMEDIUMTYPE
	}

	op = &statepb.Update{Dir: dir.Ino, Perm: u.Perm, Uid: c.UID, Gid: c.GID}
	if dir.Perm&syscall.S_ISGID != 0 {
		op.Gid = dir.GID
	}

	seenNames, seenFiles := make(map[string]bool, len(u.Files)), make(map[uint64]bool, len(u.Files))
	for i, file := range u.Files {
		part, e := vu.prepareFileUpdate(c, v, dir, file)
		if seenNames[file.Name] {
			e = syscall.EINVAL
		} else if e == 0 && part.Ino != 0 && seenFiles[part.Ino] {
			e = syscall.EMLINK
		}
		if e != 0 {
			return nil, i + 1, e
		}
		seenNames[file.Name], seenFiles[part.Ino] = true, true
		op.Files = append(op.Files, part)
	}
	return op, 0, 0
}

func (vu *valueUpdater) prepareFileUpdate(c *lockd.Call, v *state.View, dir *state.Node, file ioc.FileUpdate) (*statepb.FileUpdate, syscall.Errno) {
	if errno := cmp.Or(vu.nameRules.checkName(dir.Ino, file.Name), vu.nameRules.checkKeyName(dir.Ino, file.Name)); errno != 0 {
		return nil, errno
	}
	part, needed := &statepb.FileUpdate{Name: []byte(file.Name)}, permission.Read
	if file.SetsValue {
		part.Value, needed = file.Value, permission.Write
	}
	if file.ChecksGeneration {
		part.Generation = &file.Generation
	}

	var isPermitted bool
	switch n := v.Lookup(dir.Ino, file.Name); {
	case n != nil && vu.host.IsLent(n.Ino):
		return nil, syscall.EBUSY
	case n != nil:
		part.Ino, isPermitted = n.Ino, vu.permissions.OnFile(c, n, 0).Includes(needed)
	case file.SetsValue && vu.nameRules.isMistakenAlias(dir.Ino, file.Name):
		return nil, syscall.EINVAL
	case file.SetsValue:
		isPermitted = vu.permissions.MayMakeFilesIn(c, dir)
	default:
		isPermitted = vu.permissions.OnFile(c, dir, 0).Includes(needed)
	}
	if !isPermitted {
		return nil, syscall.EACCES
	}
	return part, errno(v.CheckFileUpdate(dir.Ino, part).Err(), treeCall)
}
