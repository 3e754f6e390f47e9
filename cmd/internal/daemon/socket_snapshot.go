package daemon

import (
	"bufio"
	"io"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/socket"
)

// snapshotRequest asks the daemon for an operator's snapshot, which it sends in parts.
type snapshotRequest struct{}

// partTimeout limits how long a part of a snapshot may take.
const partTimeout = time.Minute

// deadlineWriter gives each part its own time.
type deadlineWriter struct{ socket.PartWriter }

func (w deadlineWriter) Write(p []byte) (int, error) {
	if err := w.Conn.SetDeadline(time.Now().Add(partTimeout)); err != nil {
		return 0, err
	}
	return w.PartWriter.Write(p)
}

func (d *daemon) sendSnapshot(c *socket.Conn) {
	w := bufio.NewWriterSize(deadlineWriter{socket.PartWriter{Conn: c}}, socket.PartSize)
	err := d.saveSnapshot(w)
	if err == nil {
		err = w.Flush()
	}
	last := socket.Part{}
	if err != nil {
		last.Failed = trimPrefix(err).Error()
	}
	_ = c.Send(last) // without it the reader finds the snapshot incomplete
}

// SaveSnapshot copies an operator's snapshot from the daemon that uses a data directory. It returns
// socket.ErrNoDaemon if there is none.
func SaveSnapshot(w io.Writer, dir string) error {
	c, err := socket.Dial(dir)
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.Send(request{Snapshot: &snapshotRequest{}}); err != nil {
		return err
	}
	_, err = io.Copy(w, &socket.PartReader{Conn: c})
	return err
}
