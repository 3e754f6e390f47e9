package control

import (
	"cmp"
	"errors"
	"io"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/lockd/notice"
)

// Command sends a request line to the daemon through .lockfs/control and returns the response.
// Errors are labeled with op, the name of the lockfs subcommand that the user ran.
func (m Mount) Command(op, line string) (answer string, err error) {
	return m.query(op, "control", line)
}

// query writes a line to a control file and returns the response.
func (m Mount) query(op, file, line string) (answer string, err error) {
	f, err := os.OpenFile(m.ControlPath(file), os.O_RDWR, 0)
	if err != nil {
		return "", m.privateFileError(op, err)
	}
	defer f.Close()
	if err := writeCommand(f, line); err != nil {
		return "", exit.Of(op, m.Point, err)
	}

	text, err := io.ReadAll(f)
	if err != nil {
		if errors.Is(err, unix.ENOTCONN) || errors.Is(err, unix.ECONNABORTED) || errors.Is(err, unix.ENODEV) {
			return "", &exit.Error{Op: op, Path: m.Point, What: "the daemon exited before it responded", Do: "see the daemon's log for the result",
				Code: exit.Unavailable, Err: err}
		}
		return "", exit.Of(op, m.Point, err)
	}

	if reason, bad := strings.CutPrefix(string(text), "error "); bad {
		return "", &exit.Error{Op: op, What: strings.TrimSpace(reason), Code: exit.Refused}
	}
	return strings.TrimPrefix(string(text), "ok\n"), nil
}

// commandPause is the delay before resending a command that the daemon refused because too many
// commands were already running.
const commandPause = 50 * time.Millisecond

// writeCommand writes a line to a control file, retrying on EAGAIN. It bypasses os.File.Write,
// which would handle EAGAIN by waiting for a poll event that never comes.
func writeCommand(f *os.File, line string) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	closeErr := raw.Control(func(fd uintptr) {
		for {
			if _, err = unix.Write(int(fd), []byte(line+"\n")); !errors.Is(err, unix.EAGAIN) && !errors.Is(err, unix.EINTR) {
				return
			}
			time.Sleep(commandPause)
		}
	})
	return cmp.Or(closeErr, err)
}

// History returns the lock events at or below a path since the given time, collected from all
// hosts. Each line starts with a timestamp, except for lines that start with #, which describe gaps
// in the result.
func (m Mount) History(op string, since time.Time, path string) (lines []string, err error) {
	answer, err := m.query(op, "history", since.UTC().Format(time.RFC3339Nano)+" "+string(notice.AppendEscaped(nil, path)))
	if answer == "" || err != nil {
		return nil, err
	}
	return strings.Split(strings.TrimSuffix(answer, "\n"), "\n"), nil
}

// privateFileError wraps an error from opening a control file that only root and the daemon's user
// may open. If permission was denied, the returned error explains why.
func (m Mount) privateFileError(op string, err error) error {
	e := &exit.Error{Op: op, Path: m.Point, Err: err}
	if errors.Is(err, unix.EACCES) {
		e.What = "no permission"
		e.Do = "only root and the daemon's own user may do this"
		e.Code = exit.Refused
		if status, err := m.Status(op); err == nil && status.Get("restrictions") != "" {
			e.What = "this mount has --" + strings.ReplaceAll(status.Get("restrictions"), ",", " and --")
			e.Do = "use one of the daemon's mount points without this restriction"
		}
	}
	return e
}

// OpenSnapshot opens a snapshot of the whole state. The returned file can be read only once,
// sequentially.
func (m Mount) OpenSnapshot(op string) (*os.File, error) {
	f, err := os.Open(m.ControlPath("snapshot"))
	if err != nil {
		return nil, m.privateFileError(op, err)
	}
	return f, nil
}
