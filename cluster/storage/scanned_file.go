package storage

import (
	"io"

	"github.com/hashicorp/raft-wal/types"
)

// scanBytes is the read-ahead size used while scanning a segment.
const scanBytes = 128 << 10

// scannedFile adds read-ahead to one segment file while raft-wal scans that file. It implements
// both raft-wal's file interface and the file system interface through which the file is opened.
// Until finishScan is called, it must be used by only one goroutine, and only for reading.
type scannedFile struct {
	*logFiles
	types.WritableFile

	ahead   []byte // read-ahead buffer; nil once the scan has finished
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
