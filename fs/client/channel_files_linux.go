package client

import (
	"bytes"
	"errors"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/lockfile"
)

// requestFiles are the descriptors through which a channel sends its requests.
type requestFiles struct {
	// requests stays open even if it is read-only. Its close tells the daemon that this process is
	// exiting, which a fence depends on.
	requests int
	// alias is the directory of requests, or -1 unless the mount is read-only. Each request is then
	// the name in an open(2).
	alias int
}

// openRequests attaches the directory of an alias.
func openRequests(alias string) (fd int, isReadOnly bool, _ error) {
	fd, err := lockfile.OpenExisting(alias+"/requests", unix.O_WRONLY)
	isReadOnly = errors.Is(err, unix.EROFS)
	if isReadOnly {
		fd, err = lockfile.OpenExisting(alias+"/requests", unix.O_RDONLY)
	}
	return fd, isReadOnly, err
}

// openRequestFiles attaches a channel's first directory.
func openRequestFiles(alias string) (requestFiles, error) {
	fd, isReadOnly, err := openRequests(alias)
	files := requestFiles{requests: fd, alias: -1}
	if err != nil || !isReadOnly {
		return files, err
	}
	if files.alias, err = lockfile.OpenExisting(alias, unix.O_PATH); err != nil {
		unix.Close(fd)
	}
	return files, err
}

func (f requestFiles) isReadOnly() bool { return f.alias >= 0 }

func (f requestFiles) close() {
	unix.Close(f.requests)
	if f.isReadOnly() {
		unix.Close(f.alias)
	}
}

// send returns once the daemon has taken all of the lines.
func (f requestFiles) send(lines []byte) error {
	for len(lines) > 0 {
		n, err := f.sendSome(lines)
		switch {
		case err == nil:
			lines = lines[n:]
		case errors.Is(err, unix.EAGAIN), isShortage(err):
			time.Sleep(shortagePause)
		case !errors.Is(err, unix.EINTR):
			return err
		}
	}
	return nil
}

// sendSome returns how many bytes the daemon has taken.
func (f requestFiles) sendSome(lines []byte) (int, error) {
	if !f.isReadOnly() {
		return unix.Write(f.requests, lines)
	}
	line, _, _ := bytes.Cut(lines, []byte{'\n'})
	fd, err := unix.Openat(f.alias, string(line), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	unix.Close(fd)
	return len(line) + 1, nil
}
