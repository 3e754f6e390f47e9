package fs

import (
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/conn"
)

// writeOnlyFile is embedded in the kinds of open files that only take requests. They read as empty,
// and are always ready.
type writeOnlyFile struct{ freshness *freshness }

func (w writeOnlyFile) read(cancel <-chan struct{}, in *fuse.ReadIn, _ []byte) (int, fuse.Status) {
	if isPageRead(in) {
		return 0, fuse.EINVAL
	}
	w.freshness.awaitInvalidations(&in.InHeader, cancel)
	return 0, fuse.OK
}

func (writeOnlyFile) poll(uint64, uint32) uint32 { return conn.PollReadable | conn.PollWritable }
