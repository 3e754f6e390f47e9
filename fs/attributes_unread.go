package fs

import (
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/readcursor"
	"github.com/lockfs/lockfs/lockd/state"
)

// getAttrOfUnreadFile handles a GETATTR for a file that has unread descriptors.
func (at *attributes) getAttrOfUnreadFile(cancel <-chan struct{}, in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	request := sizeRequest{ino: nodeid.Resource(in.NodeId), thread: in.Pid, uid: in.Uid, ledger: at.host.Memory()}
	if in.Flags()&fuse.FUSE_GETATTR_FH != 0 {
		request.seeker = at.handles.getHandle(in.Fh())
	}
	at.unreadFiles.beginSize(&request)
	isForReaders := request.hasReaders
	if request.isBehind {
		isCurrent, st := at.unreadFiles.catchUpForSize(cancel, &in.InHeader)
		if st != fuse.OK {
			return st
		}
		isForReaders = isCurrent
	}
	if isForReaders && request.seeker != nil {
		at.unreadFiles.refreshSizeForSeek(request.seeker, &in.InHeader)
	}

	n, st := at.describeOneVersion(in, out)
	if st != fuse.OK {
		return st
	}
	out.SetTimeout(0)
	if n == nil {
		return fuse.OK
	}
	at.unreadFiles.noteDescribed(n.Ino, fingerprintOfReply(n, out.Size))
	if isForReaders && out.Size == uint64(len(n.Value)) {
		at.unreadFiles.noteSize(&request, n.Value)
	}
	return fuse.OK
}

// fingerprintOfReply identifies the version whose size a reply about n has given. A writer gets the
// size of its buffer instead of the value's, and so does everyone while that is being committed.
func fingerprintOfReply(n *state.Node, size uint64) readcursor.Fingerprint {
	if size == uint64(len(n.Value)) {
		return readcursor.FingerprintOf(n.Value)
	}
	return readcursor.FingerprintOfLength(size)
}

// describeOneVersion is like GetAttr, but also returns the node that the reply describes. That is
// nil for a removed file.
func (at *attributes) describeOneVersion(in *fuse.GetAttrIn, out *fuse.AttrOut) (*state.Node, fuse.Status) {
	n := at.node(in.NodeId)
	for {
		st := at.getAttr(in, out)
		before := n
		if n = at.node(in.NodeId); st != fuse.OK || n == before {
			return n, st
		}
	}
}
