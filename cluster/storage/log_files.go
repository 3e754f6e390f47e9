package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cluster/atomicfile"
)

// logFiles is the file system as raft-wal sees it (types.VFS). It makes the log's files so that
// they can be verified:
//
//   - A segment has its full size on disk, and its directory is synced, before lockfs.db lists it.
//     raft-wal would make the file afterwards, and would take a missing last segment for one that a
//     crash kept from being made.
//   - When there is no space for the next segment, the reserve shrinks.
type logFiles struct {
	dir     string
	reserve *reserve
	fault   Fault
}

var _ types.VFS = (*logFiles)(nil)

func (f *logFiles) ListDir(dir string) ([]string, error) {
	list, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, e := range list {
		if !e.IsDir() {
			names = append(names, e.Name())
		}
	}
	return names, nil
}

// prepare makes the file of a segment, full of zeros, and syncs it.
func (f *logFiles) prepare(info types.SegmentInfo) error {
	if err := f.removeLeftover(info); err != nil {
		return err
	}
	path := filepath.Join(f.dir, segment.FileName(info))
	err := f.makeFile(path, int64(info.SizeLimit))
	if isFull(err) && f.reserve.release(int64(info.SizeLimit)) {
		err = f.makeFile(path, int64(info.SizeLimit))
	}
	if err != nil {
		return fmt.Errorf("make the next segment of the log, %d bytes: %w", info.SizeLimit, err)
	}
	return atomicfile.SyncDir(f.dir)
}

// removeLeftover removes the file of a segment that is not listed yet, if a crash has left one.
func (f *logFiles) removeLeftover(info types.SegmentInfo) error {
	if err := os.Remove(filepath.Join(f.dir, segment.FileName(info))); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

func (f *logFiles) makeFile(path string, size int64) error {
	if err := f.fault.check(Operation{Kind: OpAllocate, Name: filepath.Base(path)}); err != nil {
		return err
	}
	h, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if err := errors.Join(allocate(h, size), h.Sync(), h.Close()); err != nil {
		_ = os.Remove(path) // the next attempt removes it otherwise
		return err
	}
	return nil
}

// Create opens the file that prepare made.
func (f *logFiles) Create(dir, name string, _ uint64) (types.WritableFile, error) {
	return f.OpenWriter(dir, name)
}

func (f *logFiles) OpenWriter(dir, name string) (types.WritableFile, error) {
	if err := f.fault.check(Operation{Kind: OpOpen, Name: name}); err != nil {
		return nil, err
	}
	h, err := os.OpenFile(filepath.Join(dir, name), os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	return &segmentFile{File: h, name: name, files: f}, nil
}

// rewrite writes bytes into a segment and syncs it.
func (f *logFiles) rewrite(name string, b []byte, offset int64) error {
	h, err := f.OpenWriter(f.dir, name)
	if err != nil {
		return err
	}
	if _, err = h.WriteAt(b, offset); err == nil {
		err = h.Sync()
	}
	return errors.Join(err, h.Close())
}

func (f *logFiles) OpenReader(dir, name string) (types.ReadableFile, error) {
	h, err := os.Open(filepath.Join(dir, name))
	if err != nil {
		return nil, err
	}
	return h, nil
}

func (f *logFiles) Delete(dir, name string) error {
	if err := os.Remove(filepath.Join(dir, name)); err != nil {
		return err
	}
	return atomicfile.SyncDir(dir)
}

// segmentFile is a segment that is open for writing.
type segmentFile struct {
	*os.File
	name  string
	files *logFiles
}

func (f *segmentFile) WriteAt(b []byte, off int64) (int, error) {
	if err := f.files.fault.check(Operation{Kind: OpWrite, Name: f.name, Offset: off, Data: b}); err != nil {
		return 0, err
	}
	n, err := f.File.WriteAt(b, off)
	if isFull(err) && f.files.reserve.release(int64(len(b))+blockSlack) {
		n, err = f.File.WriteAt(b, off) // past the allocated size
	}
	return n, err
}

// blockSlack is the space that a file system may need for a write beside its bytes: for partly
// filled blocks and its own records.
const blockSlack = 64 << 10

// Sync writes the data to the disk, and of the inode only what is needed to read them. The file's
// times would mean a second write for most commits.
func (f *segmentFile) Sync() error {
	if err := f.files.fault.check(Operation{Kind: OpSync, Name: f.name}); err != nil {
		return err
	}
	for {
		err := unix.Fdatasync(int(f.Fd()))
		switch {
		case err == nil:
			return nil
		case !errors.Is(err, unix.EINTR):
			return &os.PathError{Op: "fdatasync", Path: f.Name(), Err: err}
		}
	}
}
