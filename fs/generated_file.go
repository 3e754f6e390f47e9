package fs

import (
	"context"
	"fmt"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/controldir"
	"github.com/lockfs/lockfs/fs/internal/feed"
	"github.com/lockfs/lockfs/fs/internal/follow"
	"github.com/lockfs/lockfs/fs/internal/virtualfile"
)

// A generatedFile is an open file whose contents the daemon generates: a file below .lockfs, or an
// alias such as name@events or name@token.
type generatedFile struct {
	mount     *core
	freshness *freshness
	contents  virtualfile.File
}

func newGeneratedFile(mount *core, fr *freshness, contents virtualfile.File) *generatedFile {
	return &generatedFile{mount: mount, freshness: fr, contents: contents}
}

// read refuses to fill the page cache, which would truncate the contents to the size that stat(2)
// reports. As a result, sendfile(2) fails, and programs fall back to read(2).
func (g *generatedFile) read(cancel <-chan struct{}, in *fuse.ReadIn, buf []byte) (int, fuse.Status) {
	if isPageRead(in) {
		return 0, fuse.EINVAL
	}
	n, errno := g.contents.Read(g.mount.call(&in.InHeader, cancel), in.Offset, buf)
	g.freshness.awaitInvalidations(&in.InHeader, cancel)
	return n, fuse.Status(errno)
}

func (g *generatedFile) poll(kh uint64, flags uint32) uint32 { return g.contents.Poll(kh, flags) }

func (g *generatedFile) write(_ <-chan struct{}, _ *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	writable, ok := g.contents.(virtualfile.WritableFile)
	if !ok {
		return 0, fuse.EBADF
	}
	n, errno := writable.Write(data)
	return uint32(n), fuse.Status(errno)
}

func (g *generatedFile) fixedBytes() int { return fileBytes + g.contents.FixedBytes() }

func (g *generatedFile) release(uint64) { g.contents.Release() }

// prepareExport reads the rest of a snapshot, whose writer does not outlast this process.
func (g *generatedFile) prepareExport(ctx context.Context) error {
	if snapshot, ok := g.contents.(*controldir.SnapshotStream); ok {
		return snapshot.ReadAhead(ctx)
	}
	return nil
}

// export has to tell the contents apart, because the format of a handover has a field for each.
func (g *generatedFile) export(noticesByUser map[uint32]int) FileHandover {
	switch contents := g.contents.(type) {
	case *virtualfile.Text:
		return FileHandover{Text: &TextHandover{contents.Bytes}}
	case *virtualfile.NoticeStream:
		return FileHandover{Stream: contents.Export(noticesByUser)}
	case *follow.Stream:
		return FileHandover{Follow: contents.Export()}
	case *controldir.CommandStream:
		return FileHandover{Command: contents.Export()}
	case *controldir.SnapshotStream:
		return FileHandover{Snapshot: contents.Export()}
	}
	panic(fmt.Sprintf("an open file of the type %T cannot be handed over", g.contents))
}

func (g *generatedFile) rejoinFeed(x *FileHandover) {
	var feedID, tag uint64
	switch {
	case x.Stream != nil:
		feedID, tag = x.Stream.FeedID, x.Stream.Tag
	case x.Follow != nil:
		feedID, tag = x.Follow.FeedID, x.Follow.Tag
	}
	if stream, ok := g.contents.(feedStream); ok && feedID != 0 {
		stream.JoinFeed(g.mount.findFeed(x.UID, feedID), tag)
	}
}

func (g *generatedFile) resume() {
	if stream, ok := g.contents.(polledStream); ok {
		stream.Wake()
	}
}

// A feedStream can make a feed report whenever it has something to read.
type feedStream interface {
	JoinFeed(f *feed.Feed, tag uint64)
}

// A polledStream has contents that programs wait for.
type polledStream interface {
	// Wake makes those programs look again.
	Wake()
}

var (
	_ feedStream   = (*virtualfile.NoticeStream)(nil)
	_ feedStream   = (*follow.Stream)(nil)
	_ polledStream = (*virtualfile.NoticeStream)(nil)
	_ polledStream = (*follow.Stream)(nil)
	_ polledStream = (*controldir.CommandStream)(nil)
)
