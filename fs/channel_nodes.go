package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/alias"
	"github.com/lockfs/lockfs/fs/internal/requestline"
	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
)

// A program reaches its channel through the alias DIR/.lock@nl,feed=ID,dir=N, which is a directory.
// If it were a file, each write(2) would raise IN_MODIFY on DIR. A watcher that takes a shared lock
// after each event would then never come to rest.
//
// Opening the file "requests" in it attaches DIR, and returns a descriptor for requests. Any other
// name in it is a request itself, for a read-only bind mount, where nothing can be opened for writing.

const requestsName = "requests"

// requestKinds has the kind of the files in each kind of alias that is a directory. A member's alias
// is one for the same reason as a channel's.
var requestKinds = map[alias.Kind]alias.Kind{alias.Channel: alias.Requests, alias.MemberDir: alias.Member}

func (a aliasNode) isDirectory() bool { return requestKinds[a.Kind] != 0 }

// isForRequests reports whether a is such a directory, or a file in one.
func (a aliasNode) isForRequests() bool {
	return a.isDirectory() || a.Kind == alias.Requests || a.Kind == alias.Member
}

// lookupChannel handles the LOOKUP of DIR/.lock@nl,feed=ID,dir=N or DIR/.lock@nl,member=ID.
func (rs *nameResolver) lookupChannel(h *fuse.InHeader, name string, a alias.Alias, out *fuse.EntryOut) fuse.Status {
	if alias.Resource(name) != lockName || rs.rules.hasDomains {
		return fuse.EINVAL
	}
	// The kernel lets a directory have only one name, so each spelling gets an inode of its own.
	return rs.replyAlias(h, name, aliasNode{Alias: a, target: aliasTarget{dir: h.NodeId, name: name}}, out)
}

// lookupRequests handles the LOOKUP of a name in that directory.
func (rs *nameResolver) lookupRequests(h *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	node, ok := rs.aliases.Get(h.NodeId)
	if !ok || !node.isDirectory() {
		return fuse.Status(syscall.ESTALE)
	}
	node.Kind = requestKinds[node.Kind]
	node.target.name = name
	return rs.replyAlias(h, name, node, out)
}

// fillChannelAttr lets everyone through, because each request is checked by itself.
func fillChannelAttr(attr *fuse.Attr, a aliasNode) {
	*attr = fuse.Attr{Nlink: oneLink, Blksize: virtualfile.BlockSize, Mode: syscall.S_IFREG | 0o666}
	if a.isDirectory() {
		attr.Mode = syscall.S_IFDIR | 0o111
	}
}

// openRequests handles the OPEN of a file in a channel's directory.
func (t *channels) openRequests(in *fuse.OpenIn, a aliasNode, out *fuse.OpenOut) fuse.Status {
	c := t.channelCall(&in.InHeader)
	ch, errno := t.findOrStart(c, a.FeedID)
	if errno == syscall.ENXIO && a.target.name != requestsName {
		// As with a descriptor, a process that has changed its user can still use its locks.
		ch = t.findOfSender(a.FeedID, c.PID)
		if ch != nil {
			errno = 0
		}
	}
	if errno != 0 {
		return fuse.Status(errno)
	}

	if a.target.name != requestsName {
		if !ch.feed.HasRoomForAnswers() {
			return fuse.EAGAIN
		}
		// Add the descriptor first, because the OPEN must not fail once the request was made.
		st := t.addUnflushedFile(in, newGeneratedFile(t.freshness, &virtualfile.Text{}), out)
		if st == fuse.OK {
			ch.handleLine(c, requestline.Line{Text: []byte(a.target.name)})
		}
		return st
	}

	access := in.Flags & syscall.O_ACCMODE
	if access > syscall.O_RDWR { // even a read-only mount lets this through
		return fuse.EINVAL
	}
	isWritable := access != syscall.O_RDONLY && !t.options.Restrictions.ReadOnly
	if errno := ch.attach(c, a, isWritable); errno != 0 {
		return fuse.Status(errno)
	}
	ch.countDescriptor(1)
	// A stream has no offset, which would otherwise grow past RLIMIT_FSIZE.
	out.OpenFlags = fuse.FOPEN_DIRECT_IO | fuse.FOPEN_STREAM
	return t.addFile(in, t.newRequestFile(ch, in.Uid), out)
}

// findOrStart returns the channel of a feed. A new one belongs to the calling process.
func (t *channels) findOrStart(c *lockd.Call, feedID uint64) (*channel, syscall.Errno) {
	file := t.findFeed(c.UID, feedID)
	if file == nil || file.IsEnded() {
		return nil, syscall.ENXIO
	}
	if ch := t.find(file); ch != nil {
		return ch, ch.checkSender(c.PID)
	}

	if err := t.host.Memory().Check(c.UID, channelBytes); err != nil {
		return nil, errno(err, lockCall)
	}
	ch := t.add(t.newChannel(file, c.UID, process.Tgid(c.PID)))
	ch.startWatching()
	return ch, 0
}

// channelCall describes the sender of requests. It cannot be interrupted or replayed, because the
// earlier requests of the same write have had their effect.
func (m *core) channelCall(h *fuse.InHeader) *lockd.Call {
	unique := h.Unique
	return &lockd.Call{PID: h.Pid, UID: h.Uid, GID: h.Gid, Park: func() { m.kernel.Park(unique) }}
}
