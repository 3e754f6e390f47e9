package virtualfile

import "github.com/lockfs/lockfs/fs/internal/feed"

// JoinFeed makes a feed report whenever the stream has something to read.
func (s *NoticeStream) JoinFeed(f *feed.Feed, tag uint64) {
	topic := f.Join(tag, s)
	s.feedTopic.Store(topic)
	topic.NoteChange()
}

// FeedStatus implements [feed.Request].
func (s *NoticeStream) FeedStatus() feed.Status {
	if s.Poll(0, 0) == 0 {
		return feed.Status{Outcome: feed.Waiting}
	}
	return feed.Status{Outcome: feed.Ready}
}
