package fs

import (
	"maps"

	"github.com/lockfs/lockfs/fs/internal/feed"
)

// Suspend has waited for the channels' workers, so no lock has a request in progress or queued.

func (t *channels) exportFeed(file *feed.Feed) *FeedHandover {
	x := &FeedHandover{ID: file.ID(), IsEnded: file.IsEnded(), Answers: file.UnreadAnswers()}
	ch := t.find(file)
	if ch == nil {
		return x
	}

	ch.mu.Lock()
	defer ch.mu.Unlock()
	x.Channel = &ChannelHandover{Process: ch.process, Thread: ch.thread, Dirs: maps.Clone(ch.dirs)}
	for tag, l := range ch.locks {
		x.Channel.Locks = append(x.Channel.Locks, ChannelLockHandover{
			Tag: tag, FileID: l.fileID, GID: l.gid, IsWritable: l.isWritable, HasFailedSet: l.hasFailedSet,
		})
	}
	return x
}

// importRequestFile returns a descriptor that importFrom has yet to link to its channel.
func (t *channels) importRequestFile(x *RequestsHandover, uid uint32) *requestFile {
	r := t.newRequestFile(nil, uid)
	r.lines = x.Lines
	t.host.Memory().Set(&r.charge, cap(r.lines.Start))
	return r
}

// importFrom restores the channels, and then all background opens, because some of those wait in a
// channel's lane. It must follow rejoinFeed, so that a loss still precedes the answer that it
// caused.
func (t *channels) importFrom(h *Handover) {
	for _, x := range h.Files {
		if x.Feed != nil {
			t.importChannel(t.findFeed(x.UID, x.Feed.ID), x)
		}
	}
	for _, x := range h.Files {
		if x.Requests != nil {
			ch := t.find(t.findFeed(x.UID, x.Requests.FeedID))
			ch.countDescriptor(1)
			t.handles.get(x.ID).(*requestFile).channel = ch
		}
	}
	t.backgroundOpens.importFrom(h, t.laneOf)
}

func (t *channels) importChannel(file *feed.Feed, x FileHandover) {
	for _, answer := range x.Feed.Answers {
		file.Answer(answer)
	}
	if x.Feed.IsEnded {
		file.End()
	}
	exported := x.Feed.Channel
	if exported == nil {
		return
	}

	ch := t.add(t.newChannel(file, x.UID, exported.Process))
	ch.thread = exported.Thread
	for number, d := range exported.Dirs {
		ch.dirs[number] = d
		t.host.Memory().Add(ch.uid, d.size())
	}
	for _, l := range exported.Locks {
		ch.locks[l.Tag] = &channelLock{fileID: l.FileID, gid: l.GID, isWritable: l.IsWritable, hasFailedSet: l.HasFailedSet}
	}
}

// importFeed returns a feed whose answers and channel importFrom has yet to restore.
func (t *channels) importFeed(x *FeedHandover, uid uint32) *feedFile {
	file, _ := t.feeds.Open(feed.Key{UID: uid, ID: x.ID}) // the previous daemon had each key only once
	return &feedFile{t, file}
}
