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

// defaultFence tells the host's default fence what programs do with their descriptors, which
// decides whether a holder is terminated when it loses its lock. The record of that is in each
// handle's lock; see package fencetable.
type defaultFence struct {
	*core
	emptyFiles   *emptyFiles
	notices      *lockNotices
	rangeOwners  *rangeOwners
	scratchFiles *scratchFiles
}

// isGuarded reports whether the default fence follows what a program does with a handle.
func (df *defaultFence) isGuarded(h *handle) bool {
	return h.lock.IsInFenceTable() && df.host.HasDefaultFence()
}

// guard adds a descriptor to the fence table before any process has it. It skips background opens,
// whose programs must watch the descriptor to learn of the grant. If it returns an error, the OPEN
// must fail.
func (df *defaultFence) guard(h *handle, in *fuse.OpenIn) error {
	if !df.host.HasDefaultFence() || h.isPlaceholder() {
		return nil
	}

	flags := [...]fencetable.Flags{fencetable.Readable, fencetable.Writable, fencetable.Readable | fencetable.Writable, 0}[in.Flags&syscall.O_ACCMODE]
	hasListener := false
	if nodeid.IsAlias(in.NodeId) {
		a, _ := df.aliases.Get(in.NodeId)
		if a.Background {
			return nil
		}
		flags |= fencetable.Alias
		hasListener = a.FeedID != 0
	} else if h.hasOwnMode() {
		flags |= df.usesOfPlainOpen(h, in.Flags)
	}
	df.host.GuardDescriptor(&h.lock, flags, hasListener)
	h.lock.NoteResumed()

	if !hasListener && h.isLost(0) { // lost before the guard could know of it
		return lockd.ErrLost
	}
	return nil
}

// usesOfPlainOpen describes an open that has taken a lock without naming a mode. One that appends, or
// has created a scratch file, is only output. A write-only one may turn out to be.
func (df *defaultFence) usesOfPlainOpen(h *handle, openFlags uint32) fencetable.Flags {
	uses := fencetable.Plain
	if openFlags&syscall.O_ACCMODE == syscall.O_WRONLY {
		uses |= fencetable.GuardsValue
	}
	if openFlags&syscall.O_APPEND != 0 || df.scratchFiles.of(h) != nil {
		uses |= fencetable.Unasked
	}
	return uses
}

// checkOpen refuses an OPEN that asks for an exclusive lock, if its holder would have to be terminated
// after a loss and the guard could not do that.
func (df *defaultFence) checkOpen(in *fuse.OpenIn) error {
	if !df.host.HasDefaultFence() {
		return nil
	}
	// A write-only open is served, because it usually only stores a value.
	if nodeid.IsControl(in.NodeId) || in.Flags&syscall.O_ACCMODE == syscall.O_WRONLY {
		return nil
	}
	if nodeid.IsAlias(in.NodeId) {
		return df.checkAliasOpen(in)
	}

	// The flags of a caller that is out of reach are unknown, so a new file may have been created with
	// O_EXCL, as by `sed -i`.
	ino := nodeid.Resource(in.NodeId)
	isReadWrite := in.Flags&(syscall.O_ACCMODE|syscall.O_APPEND) == syscall.O_RDWR
	isNew := df.emptyFiles.isJustCreated(ino)
	if !isReadWrite || isNew || !df.rules.openModes[syscall.O_RDWR].Writes() {
		return nil
	}
	return df.host.CheckReach(in.Pid, in.Uid, ino)
}

func (df *defaultFence) checkAliasOpen(in *fuse.OpenIn) error {
	if process.CheckReach(in.Pid) == nil {
		return nil
	}
	a, ok := df.aliases.Get(in.NodeId)
	isExclusiveRequest := ok && a.Kind == alias.Lock && a.Mode.Writes() && !a.Held
	isListening := a.Grace != 0 || a.FeedID != 0 || a.Task != 0 || a.Background
	outlivesLoss := a.Flags&(ioc.Persistent|ioc.Adopt) != 0
	if !isExclusiveRequest || isListening || outlivesLoss {
		return nil
	}
	ino := nodeid.Resource(a.node)
	if df.host.View().Node(ino) == nil { // the open is going to create the file
		ino = a.target.dir
	}
	return df.host.CheckReach(in.Pid, in.Uid, ino)
}

// forget takes a descriptor out of the fence table.
func (df *defaultFence) forget(h *handle) {
	if df.isGuarded(h) {
		df.host.ForgetDescriptor(&h.lock)
	}
}

func (df *defaultFence) noteClose(h *handle, thread uint32) {
	if df.isGuarded(h) {
		df.host.RecordClose(&h.lock, thread)
	}
}

func (df *defaultFence) noteWrite(h *handle) {
	if df.isGuarded(h) {
		h.lock.SetUse(fencetable.Written)
	}
}

// followLockCall runs the request of a flock(2) or fcntl(2), and records what it means for the
// fence.
func (df *defaultFence) followLockCall(h *handle, in *fuse.LkIn, request func() fuse.Status) fuse.Status {
	if !df.isGuarded(h) {
		return request()
	}
	if err := df.checkLockCall(h, in); err != nil {
		return status(err, flockCall)
	}
	switch {
	case in.LkFlags&fuse.LK_FLOCK == 0:
		return df.followRangeCall(h, in, request)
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
func (df *defaultFence) checkLockCall(h *handle, in *fuse.LkIn) error {
	if in.Lk.Typ != syscall.F_WRLCK || process.CheckReach(in.Pid) == nil || df.host.HasListener(&h.lock) {
		return nil
	}
	return df.host.CheckReach(in.Pid, in.Uid, h.ino)
}

func (df *defaultFence) followRangeCall(h *handle, in *fuse.LkIn, request func() fuse.Status) fuse.Status {
	r := lockd.Range{Owner: in.Owner, Write: in.Lk.Typ == syscall.F_WRLCK, Start: in.Lk.Start, End: in.Lk.End, PID: in.Lk.Pid}
	if in.Lk.Typ == syscall.F_UNLCK {
		df.host.UnguardRange(h.ino, r) // first, because the unlock waits for a quorum
		df.followRanges(h)
		return request()
	}
	// A shared range withdraws the request of a plain open only if it replaces an exclusive one.
	mayChangeRequest := r.Write || df.hasExclusiveRange(h)
	if st := request(); st != fuse.OK {
		return st
	}

	if r.Write {
		r.OFD = process.WaitsForOFD(in.Pid)
		h.lock.ClearUse(fencetable.GuardsValue)
	}
	df.host.GuardRange(&h.lock, h.ino, r)
	_, err := df.rangeOwners.checkRanges(h, in.Owner)
	if err != nil {
		df.host.UnguardRange(h.ino, r) // lost before the guard could know of it
	}
	if mayChangeRequest {
		df.followRanges(h)
	}
	return status(err, rangeCall)
}

// followRanges lets a program's fcntl(2) locks decide whether its plain open is a request. It is one
// while an exclusive range is locked through it. A close does not end that, so a program that locks
// and then detaches remains a holder.
func (df *defaultFence) followRanges(h *handle) {
	switch {
	case !h.lock.HasUse(fencetable.Plain):
	case df.hasExclusiveRange(h):
		h.lock.ClearUse(fencetable.Unasked)
	default:
		h.lock.SetUse(fencetable.Unasked)
	}
}

func (df *defaultFence) hasExclusiveRange(h *handle) bool {
	return h.lock.HasUse(fencetable.Plain) && df.host.HasExclusiveRange(h.ino, df.rangeOwners.ownersWith(h))
}

// noteIoctl counts a program that uses the ioctls as a listener. The packages and libdlm start to
// poll only when their caller asks about a loss.
func (df *defaultFence) noteIoctl(h *handle, in *fuse.IoctlIn, payload []byte) {
	if !df.isGuarded(h) {
		return
	}
	switch in.Cmd {
	case ioc.CmdRequest, ioc.CmdConvert:
		h.lock.ClearUse(fencetable.ImplicitUses)
		df.host.AddListener(&h.lock, in.Pid)
	case ioc.CmdNotice:
		df.host.AddListener(&h.lock, in.Pid)
	case ioc.CmdLease:
		df.noteLeaseReader(h, in.Pid, payload)
	}
}

func (df *defaultFence) noteLeaseReader(h *handle, thread uint32, payload []byte) {
	l, err := ioc.DecodeLease(payload)
	switch {
	case err != nil:
	case l.Grace == ioc.IgnoresLoss:
		h.lock.SetUse(fencetable.IgnoresLoss)
	case l.Grace == ioc.NoGrace:
		df.host.RemoveListener(&h.lock, thread)
	default:
		df.host.AddListener(&h.lock, thread)
	}
}

// guardImportedHandles adds the descriptors to the fence table that a daemon without the default
// fence has handed over. That daemon did not record who listens, so only flock(2) users are
// terminated.
func (df *defaultFence) guardImportedHandles() {
	if !df.host.HasDefaultFence() {
		return
	}
	for _, h := range filesOfKind[*handle](&df.handles) {
		if h.isPlaceholder() || h.isOfChannel() || h.lock.IsInFenceTable() {
			continue
		}
		flags := fencetable.OpenerClosed
		if h.hasOwnMode() || df.notices.pollKey(h) != 0 {
			flags |= fencetable.IgnoresLoss
		}
		df.host.GuardDescriptor(&h.lock, flags, false)
	}
}
