package controldir

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"syscall"

	"github.com/lockfs/lockfs/fs/internal/await"
	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/lockd"
)

const (
	// maxSnapshotReaders limits the open descriptors of .lockfs/snapshot per mount, because each
	// one pins a complete copy of the state in memory.
	maxSnapshotReaders = 2
	// snapshotBuffer is how many bytes of a snapshot are generated ahead of the reader.
	snapshotBuffer = 256 << 10
	// maxHandoverBytes is the most unread snapshot data that a reload will hand over.
	maxHandoverBytes = 64 << 20
)

var errLargeSnapshot = errors.New("a large snapshot is being read; try again when it is saved")

// snapshotFile is .lockfs/snapshot, which contains the cluster's entire state in the format that
// `lockfs snapshot restore` reads.
type snapshotFile struct{ privateFile }

// SnapshotStream is an open .lockfs/snapshot, showing the state as of the OPEN. The data is
// generated as it is read, so reads must be sequential: any other offset fails with ESPIPE. If the
// snapshot cannot be completed, the read fails with EIO.
type SnapshotStream struct {
	fs     *FS
	pieces chan []byte   // closed by the writer at the end
	closed chan struct{} // closed by RELEASE, which stops the writer
	err    error         // the writer's error; valid once pieces is closed

	turn   await.Turnstile // serializes reads; guards rest and offset
	rest   []byte          // the unread remainder of the last piece
	offset uint64          // file offset of rest
}

var _ virtualfile.File = (*SnapshotStream)(nil)

func (snapshotFile) open(f *FS, _ *lockd.Call, _ uint32) (virtualfile.File, syscall.Errno) {
	if f.snapshotCount.Add(1) > maxSnapshotReaders {
		f.snapshotCount.Add(-1)
		return nil, syscall.EBUSY
	}

	s := &SnapshotStream{fs: f, pieces: make(chan []byte), closed: make(chan struct{})}
	f.options.Background.Go(func() {
		defer f.snapshotCount.Add(-1)
		w := bufio.NewWriterSize(snapshotWriter{s}, snapshotBuffer)
		err := f.options.Snapshot(w)
		if err == nil {
			err = w.Flush()
		}
		if err != nil && err != io.ErrClosedPipe {
			f.options.Logger.Error("cannot write a snapshot for a reader of .lockfs/snapshot", "err", err)
		}
		s.err = err
		close(s.pieces)
	})
	return s, 0
}

// snapshotWriter is the io.Writer through which a snapshot's data is fed into a SnapshotStream.
type snapshotWriter struct{ *SnapshotStream }

// Write passes a copy of p to the SnapshotStream. It blocks until the stream takes the data or is
// closed.
func (w snapshotWriter) Write(p []byte) (int, error) {
	select {
	case w.pieces <- append([]byte(nil), p...):
		return len(p), nil
	case <-w.closed:
		return 0, io.ErrClosedPipe
	}
}

func (s *SnapshotStream) Read(c *lockd.Call, off uint64, buf []byte) (int, syscall.Errno) {
	if errno := s.turn.Enter(c, false); errno != 0 {
		return 0, errno
	}
	defer s.turn.Leave()
	if off != s.offset {
		return 0, syscall.ESPIPE
	}

	n := 0
	for n < len(buf) {
		if len(s.rest) == 0 {
			piece, errno := s.nextPiece(c)
			if errno != 0 && n == 0 {
				return 0, errno
			}
			if piece == nil {
				break
			}
			s.rest = piece
		}
		copied := copy(buf[n:], s.rest)
		s.rest = s.rest[copied:]
		n += copied
	}
	s.offset += uint64(n)
	return n, 0
}

// ReadAhead buffers the rest of the snapshot in memory, so that the next daemon can continue the
// stream. The mount must be suspended, so that no program reads concurrently.
func (s *SnapshotStream) ReadAhead(ctx context.Context) error {
	if len(s.rest) > maxHandoverBytes {
		return errLargeSnapshot
	}
	for {
		select {
		case piece, ok := <-s.pieces:
			if !ok {
				return nil
			}
			s.rest = append(s.rest, piece...)
			if len(s.rest) > maxHandoverBytes {
				return errLargeSnapshot
			}
		case <-ctx.Done():
			return fmt.Errorf("a snapshot is being read: %w", context.Cause(ctx))
		}
	}
}

// nextPiece waits for the next chunk of the snapshot. It returns nil at the end of the stream.
func (s *SnapshotStream) nextPiece(c *lockd.Call) ([]byte, syscall.Errno) {
	c.ParkOnce()
	select {
	case piece, ok := <-s.pieces:
		if !ok && s.err != nil {
			return nil, syscall.EIO
		}
		return piece, 0
	case <-c.Cancel:
		return nil, syscall.EINTR
	}
}

func (s *SnapshotStream) Poll(uint64, uint32) uint32 { return conn.PollReadable }
func (s *SnapshotStream) FixedBytes() int            { return 0 }
func (s *SnapshotStream) Release()                   { close(s.closed) }
