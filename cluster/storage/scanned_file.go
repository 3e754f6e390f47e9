package storage

import (
	"io"

	"github.com/hashicorp/raft-wal/types"
)

// scanBytes is how much of a file is read at once while it is scanned.
const scanBytes = 128 << 10

// scannedFile is one segment, and the file system that opens it. It reads ahead until endScan. Only
// one goroutine may use it before, and none may write.
type scannedFile struct {
	*logFiles
	types.WritableFile

	ahead   []byte // nil: the scan is over
	aheadAt int64
}

func (f *scannedFile) OpenWriter(dir, name string) (_ types.WritableFile, err error) {
	f.WritableFile, err = f.logFiles.OpenWriter(dir, name)
	if err != nil {
		return nil, err
	}
	f.ahead = make([]byte, 0, scanBytes)
	return f, nil
}

func (f *scannedFile) finishScan() { f.ahead = nil }

func (f *scannedFile) ReadAt(b []byte, offset int64) (int, error) {
	if f.ahead == nil || len(b) > scanBytes {
		return f.WritableFile.ReadAt(b, offset)
	}
	if offset < f.aheadAt || offset+int64(len(b)) > f.aheadAt+int64(len(f.ahead)) {
		n, err := f.WritableFile.ReadAt(f.ahead[:scanBytes], offset)
		f.ahead, f.aheadAt = f.ahead[:n], offset
		if err != nil && (err != io.EOF || n < len(b)) {
			return copy(b, f.ahead), err
		}
	}
	return copy(b, f.ahead[offset-f.aheadAt:]), nil
}
