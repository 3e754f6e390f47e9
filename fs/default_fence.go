// This file tells the default fence what programs do with their descriptors, which decides whether a
// holder is terminated when it loses its lock. See package fencetable.

package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/alias"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/fencetable"
	"github.com/lockfs/lockfs/lockd/process"
)

// guardedFS observes the requests of a mount whose host has the default fence.
type guardedFS struct {
	fuse.RawFileSystem
	fs *FS
}

// withDefaultFence wraps the file system that the request loop is going to serve.
func (f *FS) withDefaultFence(served fuse.RawFileSystem) fuse.RawFileSystem {
	if !f.host.HasDefaultFence() {
		return served
	}
	return guardedFS{served, f}
}

// guardedHandle returns the handle with the given ID if it is in the fence table, and otherwise nil.
func (f *FS) guardedHandle(id uint64) *handle {
	if h := f.handles.getHandle(id); h != nil && h.lock.IsInFenceTable() {
		return h
	}
	return nil
}

// Open adds a descriptor to the fence table before any process has it. It skips background opens,
// whose programs must watch the descriptor to learn of the grant.
func (g guardedFS) Open(cancel <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	if err := g.checkOpen(in); err != nil {
		return status(err, lockCall)
	}
	if st := g.RawFileSystem.Open(cancel, in, out); st != fuse.OK {
		return st
	}
	h := g.fs.handles.getHandle(out.Fh)
	if h == nil || h.isPlaceholder() {
		return fuse.OK
	}

	flags := [...]fencetable.Flags{fencetable.Readable, fencetable.Writable, fencetable.Readable | fencetable.Writable, 0}[in.Flags&syscall.O_ACCMODE]
	hasListener := false
	if nodeid.IsAlias(in.NodeId) {
		a, _ := g.fs.aliases.Get(in.NodeId)
		if a.Background {
			return fuse.OK
		}
		flags |= fencetable.Alias
		hasListener = a.FeedID != 0
	} else if h.hasOwnMode() {
		flags |= g.usesOfPlainOpen(h, in.Flags)
	}
	g.fs.host.GuardDescriptor(&h.lock, flags, hasListener)
	h.lock.NoteResumed()

	if !hasListener && h.isLost(0) { // lost before the guard could know of it
		g.OpenFailed(in.NodeId, out.Fh)
		return fuse.EIO
	}
	return fuse.OK
}

// usesOfPlainOpen describes an open that has taken a lock without naming a mode. One that appends, or
// has created a scratch file, is only output. A write-only one may turn out to be.
func (g guardedFS) usesOfPlainOpen(h *handle, openFlags uint32) fencetable.Flags {
	uses := fencetable.Plain
	if openFlags&syscall.O_ACCMODE == syscall.O_WRONLY {
		uses |= fencetable.GuardsValue
	}
	if openFlags&syscall.O_APPEND != 0 || g.fs.scratchFiles.of(h) != nil {
		uses |= fencetable.Unasked
	}
	return uses
}

// checkOpen refuses an OPEN that asks for an exclusive lock, if its holder would have to be terminated
// after a loss and the guard could not do that.
func (g guardedFS) checkOpen(in *fuse.OpenIn) error {
	// A write-only open is served, because it usually only stores a value.
	if nodeid.IsControl(in.NodeId) || in.Flags&syscall.O_ACCMODE == syscall.O_WRONLY {
		return nil
	}
	if nodeid.IsAlias(in.NodeId) {
		return g.checkAliasOpen(in)
	}

	// The flags of a caller that is out of reach are unknown, so a new file may have been created with
	// O_EXCL, as by `sed -i`.
	ino := nodeid.Resource(in.NodeId)
	isReadWrite := in.Flags&(syscall.O_ACCMODE|syscall.O_APPEND) == syscall.O_RDWR
	isNew := g.fs.emptyFiles.isJustCreated(ino)
	if !isReadWrite || isNew || !g.fs.rules.openModes[syscall.O_RDWR].Writes() {
		return nil
	}
	return g.fs.host.CheckReach(in.Pid, in.Uid, ino)
}

func (g guardedFS) checkAliasOpen(in *fuse.OpenIn) error {
	if process.CheckReach(in.Pid) == nil {
		return nil
	}
	a, ok := g.fs.aliases.Get(in.NodeId)
	isExclusiveRequest := ok && a.Kind == alias.Lock && a.Mode.Writes() && !a.Held
	isListening := a.Grace != 0 || a.FeedID != 0 || a.Task != 0 || a.Background
	outlivesLoss := a.Flags&(ioc.Persistent|ioc.Adopt) != 0
	if !isExclusiveRequest || isListening || outlivesLoss {
		return nil
	}
	ino := nodeid.Resource(a.node)
	if g.fs.host.View().Node(ino) == nil { // the open is going to create the file
		ino = a.target.dir
	}
	return g.fs.host.CheckReach(in.Pid, in.Uid, ino)
}

// OpenFailed implements conn's observer of undelivered replies.
func (g guardedFS) OpenFailed(node, fh uint64) {
	g.forget(fh)
	g.fs.OpenFailed(node, fh)
}

func (g guardedFS) Release(cancel <-chan struct{}, in *fuse.ReleaseIn) {
	h := g.fs.guardedHandle(in.Fh)
	g.RawFileSystem.Release(cancel, in) // first, because it drops byte ranges that refer to the record
	if h != nil {
		g.fs.host.ForgetDescriptor(&h.lock)
	}
}

func (g guardedFS) forget(fh uint64) {
	if h := g.fs.guardedHandle(fh); h != nil {
		g.fs.host.ForgetDescriptor(&h.lock)
	}
}

func (g guardedFS) Flush(cancel <-chan struct{}, in *fuse.FlushIn) fuse.Status {
	if h := g.fs.guardedHandle(in.Fh); h != nil {
		g.fs.host.RecordClose(&h.lock, in.Pid)
	}
	return g.RawFileSystem.Flush(cancel, in)
}

func (g guardedFS) Write(cancel <-chan struct{}, in *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	if h := g.fs.guardedHandle(in.Fh); h != nil {
		h.lock.SetUse(fencetable.Written)
	}
	return g.RawFileSystem.Write(cancel, in, data)
}

func (g guardedFS) SetLk(cancel <-chan struct{}, in *fuse.LkIn) fuse.Status {
	return g.setLock(in, func() fuse.Status { return g.RawFileSystem.SetLk(cancel, in) })
}

func (g guardedFS) SetLkw(cancel <-chan struct{}, in *fuse.LkIn) fuse.Status {
	return g.setLock(in, func() fuse.Status { return g.RawFileSystem.SetLkw(cancel, in) })
}

func (g guardedFS) setLock(in *fuse.LkIn, request func() fuse.Status) fuse.Status {
	h := g.fs.guardedHandle(in.Fh)
	if h == nil {
		return request()
	}
	if err := g.checkLockCall(h, in); err != nil {
		return status(err, flockCall)
	}
	switch {
	case in.LkFlags&fuse.LK_FLOCK == 0:
		return g.setRange(h, in, request)
	case in.Lk.Typ == syscall.F_UNLCK:
		return request()
	}

	h.lock.SetRequester(in.Pid)
	implicitUses := h.lock.ClearUse(fencetable.ImplicitUses) // first, because the lock may be lost before the reply
	h.lock.SetUse(fencetable.Waiting)
	defer h.lock.ClearUse(fencetable.Waiting)
	if in.Pid == h.lock.Opener {
		defer h.lock.NoteResumed()
	}
	st := request()
	if st != fuse.OK {
		h.lock.SetUse(implicitUses)
	}
	return st
}

// checkLockCall is like checkOpen, for flock(2) and fcntl(2).
func (g guardedFS) checkLockCall(h *handle, in *fuse.LkIn) error {
	if in.Lk.Typ != syscall.F_WRLCK || process.CheckReach(in.Pid) == nil || g.fs.host.HasListener(&h.lock) {
		return nil
	}
	return g.fs.host.CheckReach(in.Pid, in.Uid, h.ino)
}

func (g guardedFS) setRange(h *handle, in *fuse.LkIn, request func() fuse.Status) fuse.Status {
	r := lockd.Range{Owner: in.Owner, Write: in.Lk.Typ == syscall.F_WRLCK, Start: in.Lk.Start, End: in.Lk.End, PID: in.Lk.Pid}
	if in.Lk.Typ == syscall.F_UNLCK {
		g.fs.host.UnguardRange(h.ino, r) // first, because the unlock waits for a quorum
		g.followRanges(h)
		return request()
	}
	// A shared range withdraws the request of a plain open only if it replaces an exclusive one.
	mayChangeRequest := r.Write || g.hasExclusiveRange(h)
	if st := request(); st != fuse.OK {
		return st
	}

	if r.Write {
		r.OFD = process.WaitsForOFD(in.Pid)
		h.lock.ClearUse(fencetable.GuardsValue)
	}
	g.fs.host.GuardRange(&h.lock, h.ino, r)
	_, err := g.fs.rangeOwners.checkRanges(h, in.Owner)
	if err != nil {
		g.fs.host.UnguardRange(h.ino, r) // lost before the guard could know of it
	}
	if mayChangeRequest {
		g.followRanges(h)
	}
	return status(err, rangeCall)
}

// followRanges lets a program's fcntl(2) locks decide whether its plain open is a request. It is one
// while an exclusive range is locked through it. A close does not end that, so a program that locks
// and then detaches remains a holder.
func (g guardedFS) followRanges(h *handle) {
	switch {
	case !h.lock.HasUse(fencetable.Plain):
	case g.hasExclusiveRange(h):
		h.lock.ClearUse(fencetable.Unasked)
	default:
		h.lock.SetUse(fencetable.Unasked)
	}
}

func (g guardedFS) hasExclusiveRange(h *handle) bool {
	return h.lock.HasUse(fencetable.Plain) && g.fs.host.HasExclusiveRange(h.ino, g.fs.rangeOwners.ownersWith(h))
}

// Ioctl counts a program that uses the ioctls as a listener. The packages and libdlm
// start to poll only when their caller asks about a loss.
func (g guardedFS) Ioctl(cancel <-chan struct{}, in *fuse.IoctlIn, payload []byte, out *fuse.IoctlOut, reply []byte) fuse.Status {
	if h := g.fs.guardedHandle(in.Fh); h != nil {
		switch in.Cmd {
		case ioc.CmdRequest, ioc.CmdConvert:
			h.lock.ClearUse(fencetable.ImplicitUses)
			g.fs.host.AddListener(&h.lock, in.Pid)
		case ioc.CmdNotice:
			g.fs.host.AddListener(&h.lock, in.Pid)
		case ioc.CmdLease:
			g.noteLeaseReader(h, in.Pid, payload)
		}
	}
	return g.RawFileSystem.Ioctl(cancel, in, payload, out, reply)
}

func (g guardedFS) noteLeaseReader(h *handle, thread uint32, payload []byte) {
	l, err := ioc.DecodeLease(payload)
	switch {
	case err != nil:
	case l.Grace == ioc.IgnoresLoss:
		h.lock.SetUse(fencetable.IgnoresLoss)
	case l.Grace == ioc.NoGrace:
		g.fs.host.RemoveListener(&h.lock, thread)
	default:
		g.fs.host.AddListener(&h.lock, thread)
	}
}

// NotePriorityPoll implements [conn.PriorityObserver].
func (f *FS) NotePriorityPoll(fh uint64, thread uint32) {
	if h := f.guardedHandle(fh); h != nil {
		f.host.AddListener(&h.lock, thread)
	}
}

// guardImportedHandles adds the descriptors to the fence table that a daemon without the default
// fence has handed over. That daemon did not record who listens, so only flock(2) users are
// terminated.
func (f *FS) guardImportedHandles() {
	if !f.host.HasDefaultFence() {
		return
	}
	for _, h := range filesOfKind[*handle](&f.handles) {
		if h.isPlaceholder() || h.isOfChannel() || h.lock.IsInFenceTable() {
			continue
		}
		flags := fencetable.OpenerClosed
		if h.hasOwnMode() || f.notices.pollKey(h) != 0 {
			flags |= fencetable.IgnoresLoss
		}
		f.host.GuardDescriptor(&h.lock, flags, false)
	}
}
