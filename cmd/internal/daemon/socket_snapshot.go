package daemon

import (
	"bufio"
	"io"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/socket"
)

// snapshotRequest asks the daemon for a snapshot of the state, which it sends as a series of
// socket.Part messages.
type snapshotRequest struct{}

// partTimeout limits how long sending one part of a snapshot may take.
const partTimeout = time.Minute

// A deadlineWriter resets the connection's deadline before each write.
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
	_ = c.Send(last) // if this fails, the reader sees an incomplete snapshot
}

// SaveSnapshot fetches a snapshot from a running daemon and writes it to w. The daemon is
// identified by its data directory. If none is running there, SaveSnapshot returns
// socket.ErrNoDaemon.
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
