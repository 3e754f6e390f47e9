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

// logFiles implements raft-wal's file system interface (types.VFS), with two additions:
//
//   - It fully allocates a segment and syncs the directory before lockfs.db lists the segment. A
//     missing segment therefore always means corruption. raft-wal would create the file afterwards,
//     and would assume that a missing last segment was just the result of a crash.
//   - If there is no space for the next segment, it frees some of the disk space that was set
//     aside for this purpose (see reserve).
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

// prepare creates a segment's file, filled with zeros, and syncs it and its directory.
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
		return fmt.Errorf("create the next log segment (%d bytes): %w", info.SizeLimit, err)
	}
	return atomicfile.SyncDir(f.dir)
}

// removeLeftover removes the given segment's file, if it exists. A crash can leave such a file
// behind before the segment has been added to the stored list of segments.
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
		_ = os.Remove(path) // if this fails, the next attempt removes it
		return err
	}
	return nil
}

// Create opens the segment's existing file. Despite its name, it creates nothing, because
// logFiles.prepare has already done so.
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

// rewrite overwrites part of a segment and syncs it.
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

// Delete removes a segment that lockfs.db does not list any more. Appends wait for it, so it syncs
// nothing. If a power failure brings the file back, the next start removes it again.
func (f *logFiles) Delete(dir, name string) error { return os.Remove(filepath.Join(dir, name)) }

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
		n, err = f.File.WriteAt(b, off) // the write extends past the preallocated size
	}
	return n, err
}

// blockSlack is the extra disk space that a write may need beyond its length. It allows for
// partially filled blocks and file system metadata.
const blockSlack = 64 << 10

// Sync flushes the segment with fdatasync. A full fsync would also write the timestamps, which
// costs a second disk write for most commits.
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
