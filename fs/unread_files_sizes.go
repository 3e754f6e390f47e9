package fs

import (
	"slices"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/readcursor"
	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/process"
)

// This file has the part of unreadFiles that records which sizes the readers may have.

// A sizeReply is the version whose size a thread was given.
type sizeReply struct {
	at      moment // when the request began
	thread  uint32
	version []byte // nil if it is empty, or if the user cannot afford to keep it

	ledger *memory.Ledger
	share  memory.Share
}

// set does nothing if r is the reply to a later request.
func (r *sizeReply) set(s *sizeRequest, version []byte) {
	if s.began < r.at {
		return
	}
	r.at = s.began
	r.thread = s.thread
	r.ledger = s.ledger
	r.version = version
	if len(version) == 0 {
		r.release()
	} else if r.ledger.Share(&r.share, s.uid, version) != nil {
		r.version = nil // checkSizedRead takes over
	}
}

func (r *sizeReply) release() {
	r.version = nil
	if r.ledger != nil {
		_ = r.ledger.Share(&r.share, 0, nil) // needs no memory, so cannot fail
	}
}

// A givenSize is a version whose size some reader may have.
type givenSize struct {
	version readcursor.Fingerprint
	at      moment
}

// givenSizes has up to maxGivenSizes different versions, the latest last.
type givenSizes []givenSize

const maxGivenSizes = 8

func (s *givenSizes) add(given givenSize) {
	*s = slices.DeleteFunc(*s, func(other givenSize) bool { return other.version == given.version })
	if len(*s) == maxGivenSizes {
		*s = slices.Delete(*s, 0, 1)
	}
	*s = append(*s, given)
}

func (s *givenSizes) since(start moment) (versions []readcursor.Fingerprint) {
	for _, given := range *s {
		if given.at > start {
			versions = append(versions, given.version)
		}
	}
	return versions
}

// A sizeRequest is a GETATTR for a file that has unread descriptors.
type sizeRequest struct {
	ino         uint64
	thread, uid uint32
	ledger      *memory.Ledger
	seeker      *handle // set for lseek(2), which names its descriptor

	// These are set by beginSize.
	began      moment
	pid        uint32
	hasReaders bool // it may be meant for an unread descriptor
	isBehind   bool // the host has not caught up since one of those was opened
}

// beginSize finds the descriptors that a request may be meant for.
func (t *unreadFiles) beginSize(s *sizeRequest) {
	s.pid = process.Tgid(s.thread)
	t.mu.Lock()
	defer t.mu.Unlock()
	s.began = t.next()
	if s.seeker != nil {
		t.beginSeek(s)
		return
	}

	file := t.files[s.ino]
	for file != nil && file.unsorted.Len() > 0 {
		t.joinGroup(file.unsorted.Front().Value.(*handle))
	}
	if g := t.groupOf(s.ino, s.pid); g != nil {
		g.stattedAt = s.began
		s.hasReaders = true
		s.isBehind = t.caughtUpAt < g.openedAt
	}
}

func (t *unreadFiles) beginSeek(s *sizeRequest) {
	d := t.descriptors[s.seeker]
	if d == nil {
		return
	}
	if d.soughtAt == 0 {
		d.soughtAt = s.began
		d.ownReply = d.file.ownReply
	}
	s.hasReaders = true
	s.isBehind = t.caughtUpAt < d.openedAt
}

// noteSize records that a request was given the size of a version that is recent enough.
func (t *unreadFiles) noteSize(s *sizeRequest, version []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s.seeker != nil {
		if d := t.descriptors[s.seeker]; d != nil {
			t.joinGroup(s.seeker)
			d.ownSize.set(s, version)
		}
		return
	}

	if g := t.groupOf(s.ino, s.pid); g != nil {
		g.size.set(s, version)
		if opener := g.openers[s.thread]; opener != nil {
			opener.size.set(s, version)
		}
	}
}

// restoreSize records the version whose size the previous daemon has given to a descriptor's
// reader.
func (t *unreadFiles) restoreSize(h *handle, version []byte) {
	request := sizeRequest{ino: h.ino, uid: h.lock.OpenerUID, ledger: t.host.Memory(), seeker: h, began: t.now()}
	t.noteSize(&request, version)
}

// noteDescribed records that a reply has given the size of a version to some process.
func (t *unreadFiles) noteDescribed(ino uint64, version readcursor.Fingerprint) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if file := t.files[ino]; file != nil {
		file.described.add(givenSize{version, t.next()})
	}
}

// noteKernelSize records that the kernel has a writer's size, which a reader's lseek(2) may have used.
func (t *unreadFiles) noteKernelSize(ino, size uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if file := t.files[ino]; file != nil {
		file.kernelSizes.add(givenSize{readcursor.FingerprintOfLength(size), t.next()})
	}
}

// noteOwnReply records that a reply to the daemon's own call has given the kernel a version's size.
func (t *unreadFiles) noteOwnReply(ino uint64, version readcursor.Fingerprint) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if file := t.files[ino]; file != nil {
		file.ownReply = givenSize{version, t.next()}
		file.kernelSizes.add(file.ownReply)
	}
}

func (t *unreadFiles) doubtKernelSize(h *handle) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if d := t.descriptors[h]; d != nil {
		d.doubtsKernelSize = true
	}
}

// knownSizes is what the reader of a descriptor may know about the value's size.
type knownSizes struct {
	isStatted bool
	described []readcursor.Fingerprint // the versions whose sizes it may have
	version   []byte                   // the one whose size it most likely has, or nil

	doubtsKernelSize bool // the kernel may have a size that described lacks

	// isOutdated is set if its process has since written to the file, synced or taken a lock.
	isOutdated bool
	// wantsLatest is set if it has synced, or still holds that lock.
	wantsLatest bool
}

func (t *unreadFiles) sizesOf(h *handle) knownSizes {
	t.mu.Lock()
	defer t.mu.Unlock()
	d := t.descriptors[h]
	if d == nil {
		return knownSizes{}
	}
	known := knownSizes{isStatted: d.isStatted(), described: d.described(), doubtsKernelSize: d.doubtsKernelSize}
	if d.group == nil {
		return known
	}

	if reply, p := d.latestSize(h.lock.Opener), d.group.process; reply.at > d.openedAt {
		holdsLaterLock := p.lockedAt > reply.at && p.lock.lock.Mode().Reads()
		known.version = reply.version
		known.isOutdated = max(p.wroteAt, p.syncedAt, p.lockedAt) > reply.at
		known.wantsLatest = p.syncedAt > reply.at || holdsLaterLock
	}
	return known
}

func (d *unreadDescriptor) described() []readcursor.Fingerprint {
	versions := append(d.file.described.since(d.openedAt), d.atOpen)
	if d.soughtAt == 0 {
		return versions
	}
	if d.ownReply.at > d.openedAt {
		versions = append(versions, d.ownReply.version)
	}
	return append(versions, d.file.kernelSizes.since(d.soughtAt)...)
}

// latestSize prefers a reply to the thread that opened the descriptor, because threads that read the
// same file side by side must not move each other's versions.
func (d *unreadDescriptor) latestSize(opener uint32) *sizeReply {
	latest := &d.group.openers[opener].size
	if d.ownSize.at > latest.at {
		latest = &d.ownSize
	}
	isOpeners := latest.at > d.openedAt && latest.thread == opener
	if !isOpeners && d.group.size.at > latest.at {
		return &d.group.size
	}
	return latest
}

// isReliedOnBy reports whether a first READ must get k.version. A buffered reader does not show that
// it relies on the size, so that is assumed until its process has a reason to expect a later value.
func (k knownSizes) isReliedOnBy(in *fuse.ReadIn) bool {
	if k.version == nil || k.wantsLatest {
		return false
	}
	endsAtSize := in.Offset+uint64(in.Size) == uint64(len(k.version))
	return endsAtSize || !k.isOutdated
}
