package fstab

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
)

// journalSocket is the socket on which journald accepts log streams; see sd_journal_stream_fd(3).
const journalSocket = "/run/systemd/journal/stdout"

// defaultLog is the log file if there is no journal.
const defaultLog = "/var/log/lockfs.log"

// openLog opens the destination for the daemon's standard error. The argument is an absolute path
// or "journal". An empty string selects the journal if it is available, and defaultLog otherwise.
func openLog(to string) (*os.File, error) {
	switch {
	case to == "journal":
		return openJournal(journalSocket)
	case to == "":
		if f, err := openJournal(journalSocket); err == nil {
			return f, nil
		}
		to = defaultLog
	case !filepath.IsAbs(to):
		return nil, fmt.Errorf("log=%s: expected an absolute file name, or journal", to)
	}
	return os.OpenFile(to, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o640)
}

// openJournal opens a log stream to journald, as systemd does for a service. All lines are logged
// at the "info" priority.
func openJournal(socket string) (*os.File, error) {
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: socket, Net: "unix"})
	if err != nil {
		return nil, fmt.Errorf("the journal: %w", err)
	}
	defer conn.Close()
	// The stream header has these lines: identifier, unit, priority, whether lines have a level
	// prefix, and whether to forward to syslog, kmsg and the console.
	if _, err := conn.Write([]byte("lockfs\n\n6\n0\n0\n0\n0\n")); err != nil {
		return nil, fmt.Errorf("the journal: %w", err)
	}
	if err := conn.CloseRead(); err != nil {
		return nil, fmt.Errorf("the journal: %w", err)
	}
	f, err := conn.File()
	if err != nil {
		return nil, errors.Join(errors.New("the journal"), err)
	}
	return f, nil
}
