package client

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/lockfs/lockfs/fs/ioc"
)

// A KeyStatus says who holds a key, and how many requests wait for it.
type KeyStatus struct {
	Holders []Holder // in any mode but NL; at most 1,000
	Waiters int
}

// A Holder is a process that holds a lock.
type Holder struct {
	Mode    Mode
	Host    string
	PID     int // as the daemon on Host sees it
	Command string
	Token   uint64 // 0 unless the mode is PW or EX
	Since   time.Time
}

// Status reports the holders and waiters of a key on all hosts, without taking its lock. Use it for
// display, because the answer can be stale.
func (s *Locks) Status(ctx context.Context, key string) (KeyStatus, error) {
	name, err := KeyName(key)
	if err != nil {
		return KeyStatus{}, s.keyError("inspect", name, err)
	}
	file, err := s.source.readStatus(ctx, name)
	if err != nil {
		return KeyStatus{}, s.keyError("inspect", name, err)
	}

	status := KeyStatus{Waiters: file.waiters}
	for _, l := range file.held {
		status.Holders = append(status.Holders, l.Holder)
	}
	return status, nil
}

// A fileStatus is the contents of NAME@nl,status. The zero value describes a missing file.
type fileStatus struct {
	exists  bool
	isValid bool
	waiters int

	// The locks on the file itself, on the directories above it, and on anything below it.
	held, above, below []listedLock
}

type listedLock struct {
	Holder
	path       string // empty for a lock on the file itself
	isHold     bool   // no process is using it
	hasWritten bool   // the present value was set under this lock
}

// parseStatus ignores the lines and fields that it does not understand, so that a later daemon can
// add some.
func parseStatus(text string) (s fileStatus) {
	for line := range strings.Lines(text) {
		switch kind, _, _ := strings.Cut(line, " "); kind {
		case "file":
			s.exists = true
			s.isValid = ioc.Field(line, "valid") == "1"
			s.waiters, _ = strconv.Atoi(ioc.Field(line, "waiters"))
		case "held":
			s.held = append(s.held, parseListedLock(line))
		case "above":
			s.above = append(s.above, parseListedLock(line))
		case "below":
			s.below = append(s.below, parseListedLock(line))
		}
	}
	return s
}

func parseListedLock(line string) (l listedLock) {
	l.Mode = parseMode(ioc.Field(line, "mode"))
	l.Host = ioc.Field(line, "host")
	l.PID, _ = strconv.Atoi(ioc.Field(line, "pid"))
	l.Command = ioc.Field(line, "comm")
	l.Since, _ = time.Parse(time.RFC3339Nano, ioc.Field(line, "since"))
	l.path = ioc.Field(line, "path")
	l.isHold = ioc.Field(line, "hold") == "1"
	l.hasWritten = ioc.Field(line, "wrote") == "1"
	if l.Mode.writes() {
		l.Token, _ = strconv.ParseUint(ioc.Field(line, "token"), 10, 64)
	}
	return l
}

// parseMode returns 0 for an unknown name.
func parseMode(name string) Mode {
	for m := NL; m <= EX; m++ {
		if m.String() == name {
			return m
		}
	}
	return 0
}
