package fstab

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
)

// journalSocket is the socket on which journald accepts standard error; see
// sd_journal_stream_fd(3).
const journalSocket = "/run/systemd/journal/stdout"

// defaultLog is the log file if there is no journal.
const defaultLog = "/var/log/lockfs.log"

// openLog opens the standard error of the daemon: a file, "journal", or by default the journal if
// there is one.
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

// openJournal connects to journald as systemd does for a service. Lines without a priority have the
// level "info".
func openJournal(socket string) (*os.File, error) {
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: socket, Net: "unix"})
	if err != nil {
		return nil, fmt.Errorf("the journal: %w", err)
	}
	defer conn.Close()
	// Identifier, unit, priority, whether lines have a level prefix, and whether to forward to
	// syslog, kmsg and the console.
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
