package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/alias"
	"github.com/lockfs/lockfs/fs/internal/controldir"
	"github.com/lockfs/lockfs/fs/internal/follow"
	"github.com/lockfs/lockfs/fs/internal/member"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/lockd"
)

// generatedFiles opens the files whose contents the daemon generates, and those of members.
type generatedFiles struct {
	*core
	channels  *channels
	control   *controldir.FS
	finder    *lockFinder
	freshness *freshness
	inspector *lockInspector
	locks     *fileLocks
	nameRules *nameRules

	noticeSource virtualfile.NoticeSource
	followers    follow.Source
}

// reply completes the OPEN of a file with the given contents.
func (gf *generatedFiles) reply(in *fuse.OpenIn, contents virtualfile.File, out *fuse.OpenOut) fuse.Status {
	return gf.addUnflushedFile(in, newGeneratedFile(gf.core, gf.freshness, contents), out)
}

// openControlFile handles the OPEN of a file below .lockfs.
func (gf *generatedFiles) openControlFile(cancel <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	file, errno := gf.control.Open(gf.call(&in.InHeader, cancel), in.NodeId, in.Flags)
	if errno != 0 {
		return fuse.Status(errno)
	}
	return gf.reply(in, file, out)
}

// openAlias handles the OPEN of an alias that requests no new lock.
func (gf *generatedFiles) openAlias(cancel <-chan struct{}, in *fuse.OpenIn, a aliasNode, out *fuse.OpenOut) fuse.Status {
	n := gf.host.View().Node(nodeid.Resource(a.node))
	if n == nil {
		return fuse.Status(syscall.ESTALE)
	}
	if errno := virtualfile.CheckReadOnly(in.Flags); errno != 0 {
		return fuse.Status(errno)
	}
	c := gf.call(&in.InHeader, cancel)
	switch {
	case a.Kind == alias.Convert, a.Kind == alias.Cancel:
		return gf.openConversion(c, in, a, out)
	case a.Kind == alias.Status:
		if st := gf.awaitClosedLocks(&in.InHeader, cancel, n.Ino); st != fuse.OK {
			return st
		}
		return gf.openStatus(c, in, n.Ino, out)
	case a.Kind == alias.Values:
		return gf.openValues(c, in, n.Ino, out)
	case a.Kind == alias.Follow:
		return gf.openFollowStream(c, in, a, out)
	case a.Tag != 0:
		return gf.openStreamWithFeed(c, in, a, out)
	case a.FeedID != 0:
		return gf.channels.openFeed(in, a.FeedID, out)
	case a.Kind == alias.Events:
		return gf.reply(in, gf.noticeSource.Subscribe(c, n.Ino, in.Flags), out)
	}
	text, errno := gf.finder.describeOwnLock(c, a.Kind, n)
	if errno != 0 {
		return fuse.Status(errno)
	}
	return gf.reply(in, &virtualfile.Text{Bytes: text}, out)
}

// openStatus handles the OPEN of name@nl,status.
func (gf *generatedFiles) openStatus(c *lockd.Call, in *fuse.OpenIn, ino uint64, out *fuse.OpenOut) fuse.Status {
	isSync := in.Flags&syscall.O_SYNC != 0
	text := gf.control.ResourceStatus(c, ino, gf.permissions.VisibilityOf(c), isSync)
	switch {
	case gf.host.CheckLease() != nil:
		return fuse.EIO
	case text == nil:
		return fuse.ENOENT
	}
	if gf.inspector.isStalledSlotQueue(c, ino) {
		text = append(text, "stalled\n"...)
	}
	return gf.reply(in, &virtualfile.Text{Bytes: text}, out)
}

// openValues handles the OPEN of dir/.lock@nl,values.
func (gf *generatedFiles) openValues(c *lockd.Call, in *fuse.OpenIn, ino uint64, out *fuse.OpenOut) fuse.Status {
	if gf.host.CheckLease() != nil {
		return fuse.EIO
	}
	isSync := in.Flags&syscall.O_SYNC != 0
	if isSync {
		if err := gf.host.AwaitLinearizable(c); err != nil {
			return status(err, lockCall)
		}
	}

	text, err := gf.control.DirectoryValues(c, ino, gf.permissions.VisibilityOf(c).User, isSync)
	if err != nil {
		return status(err, lockCall)
	}
	if gf.host.CheckLease() != nil { // it may have expired while other hosts were asked
		return fuse.EIO
	}
	return gf.reply(in, &virtualfile.Text{Bytes: text}, out)
}

// openStreamWithFeed handles the OPEN of name@events,feed=ID,tag=N.
func (gf *generatedFiles) openStreamWithFeed(c *lockd.Call, in *fuse.OpenIn, a aliasNode, out *fuse.OpenOut) fuse.Status {
	file := gf.findFeed(in.Uid, a.FeedID)
	if file == nil {
		return fuse.Status(syscall.ENXIO)
	}
	stream := gf.noticeSource.Subscribe(c, nodeid.Resource(a.node), in.Flags|syscall.O_NONBLOCK)
	stream.JoinFeed(file, a.Tag)
	return gf.reply(in, stream, out)
}

// openFollowStream handles the OPEN of dir/.lock@nl,follow=SUBJECT, which may name a feed.
func (gf *generatedFiles) openFollowStream(c *lockd.Call, in *fuse.OpenIn, a aliasNode, out *fuse.OpenOut) fuse.Status {
	file := gf.findFeed(in.Uid, a.FeedID)
	if a.FeedID != 0 && file == nil {
		return fuse.Status(syscall.ENXIO)
	}
	r := follow.Request{Following: a.Follow, Dir: nodeid.Resource(a.node), IsBlocking: in.Flags&syscall.O_NONBLOCK == 0 && file == nil}
	stream, errno := gf.followers.Open(c, r, gf.permissions.VisibilityOf(c).User)
	if errno != 0 {
		return fuse.Status(errno)
	}
	if file != nil {
		stream.JoinFeed(file, a.Tag)
	}
	return gf.reply(in, stream, out)
}

// openConversion handles the OPEN of an alias with the convert= or cancel option. The descriptor
// that it returns is an empty file.
func (gf *generatedFiles) openConversion(c *lockd.Call, in *fuse.OpenIn, a aliasNode, out *fuse.OpenOut) fuse.Status {
	h, errno := gf.finder.findByFeed(in.Uid, a.openRequest())
	if errno != 0 {
		return fuse.Status(errno)
	}

	// Add the descriptor first, because the OPEN must not fail once the lock has changed.
	if st := gf.reply(in, &virtualfile.Text{}, out); st != fuse.OK {
		return st
	}
	errno = gf.locks.changeByAlias(c, h, a)
	if errno != 0 {
		gf.handles.remove(out.Fh)
	}
	return fuse.Status(errno)
}

func (gf *generatedFiles) openMember(in *fuse.OpenIn, a aliasNode, out *fuse.OpenOut) fuse.Status {
	switch access := in.Flags & syscall.O_ACCMODE; {
	case access != syscall.O_WRONLY && access != syscall.O_RDWR:
		return fuse.EINVAL
	case gf.options.Restrictions.ReadOnly:
		return fuse.EROFS
	case gf.isLockName(a.target.name):
		return fuse.EINVAL
	case gf.host.CheckLease() != nil:
		return fuse.EIO
	}
	file := gf.memberSource().Open(member.Target{Dir: a.target.dir, Name: a.target.name, ID: a.MemberID, UID: in.Uid})
	// A stream has no offset, which would otherwise grow past RLIMIT_FSIZE.
	out.OpenFlags = fuse.FOPEN_DIRECT_IO | fuse.FOPEN_STREAM | fuse.FOPEN_NOFLUSH
	return gf.addFile(in, gf.newMemberFile(file), out)
}

func (gf *generatedFiles) memberSource() *member.Source {
	return &member.Source{Host: gf.host, Permissions: &gf.permissions, Context: gf.ctx, CheckCreation: gf.nameRules.checkCreation}
}

func (gf *generatedFiles) newMemberFile(registration *member.File) *memberFile {
	return &memberFile{writeOnlyFile: writeOnlyFile{gf.freshness}, mount: gf.core, registration: registration}
}

// exportTo adds the nodes below .lockfs to a handover.
func (gf *generatedFiles) exportTo(h *Handover) {
	nodes, last := gf.control.ExportNodes()
	for _, x := range nodes {
		h.ControlNodes = append(h.ControlNodes, ControlNodeHandover(x))
	}
	h.LastControl = last
}

func (gf *generatedFiles) importFrom(h *Handover) {
	for _, x := range h.ControlNodes {
		gf.control.ImportNode(controldir.NodeHandover(x))
	}
	gf.control.ImportNodeCounter(h.LastControl)
}

func (gf *generatedFiles) importMember(x *member.Handover) *memberFile {
	return gf.newMemberFile(gf.memberSource().Import(x))
}

func (gf *generatedFiles) importFile(x FileHandover) *generatedFile {
	return newGeneratedFile(gf.core, gf.freshness, gf.importContents(x))
}

func (gf *generatedFiles) importContents(x FileHandover) virtualfile.File {
	switch {
	case x.Text != nil:
		return &virtualfile.Text{Bytes: x.Text.Text}
	case x.Stream != nil:
		return gf.noticeSource.Import(x.Stream)
	case x.Follow != nil:
		return gf.followers.Import(x.Follow)
	case x.Command != nil:
		return gf.control.ImportCommand(x.Command)
	case x.Snapshot != nil:
		return controldir.ImportSnapshot(x.Snapshot)
	}
	return &virtualfile.Text{} // a kind of file that this version does not know
}
