// Package history keeps what happened to the locks of a host. It outlives the daemon, in two files
// of bounded size that people can read, too. Each line is a time and a notice, as notices are
// written everywhere:
//
//	2026-12-21T03:00:12.123456Z granted mode=EX by=host1:4711 comm=backup path=/db/orders token=1234 parent=7
//
// The last word is the inode number of the resource's directory, whose permissions decide who may
// see the line. It is missing for the top directory, and in lines of versions before 0.4.
//
// The Go API of this package has no compatibility promise.
package history

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"
)

const (
	fileName    = "history"
	oldFileName = "history.old" // the lines before those of the other file

	// maxSize limits each of the two files.
	maxSize = 16 << 20
)

// timeLayout is RFC 3339 with a fixed length, so that times can be compared as text. They are in
// UTC.
const timeLayout = "2006-01-02T15:04:05.000000Z"

// AppendTime appends a time as the lines begin with it.
func AppendTime(buf []byte, t time.Time) []byte { return t.UTC().AppendFormat(buf, timeLayout) }

const parentKey = " parent="

// AppendParent appends the last word of a line: the inode number of the resource's directory.
func AppendParent(buf []byte, ino uint64) []byte {
	return strconv.AppendUint(append(buf, parentKey...), ino, 10)
}

// CutParent returns a line, which ends with a newline, without the word of AppendParent, and the
// number in that word. The number is 0 if the line has none.
func CutParent(line []byte) (rest []byte, ino uint64) {
	rest, number, found := bytes.Cut(line, []byte(parentKey))
	if !found {
		return line, 0
	}
	ino, _ = strconv.ParseUint(string(bytes.TrimSpace(number)), 10, 64)
	return append(rest[:len(rest):len(rest)], '\n'), ino
}

// Log is the history of one host. Any goroutine may call its methods.
type Log struct {
	dir     string
	maxSize int64

	mu   sync.Mutex
	file *os.File
	torn bool // the last line is not whole
}

// Open opens the history in a directory, or begins it. The daemon before, which hands over to this
// one, may still write to it.
func Open(dir string) (*Log, error) {
	l := &Log{dir: dir, maxSize: maxSize, torn: true}
	return l, l.open()
}

func (l *Log) open() (err error) {
	l.file, err = os.OpenFile(filepath.Join(l.dir, fileName), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	return err
}

// Close closes the file.
func (l *Log) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.file.Close()
}

// Append adds whole lines. After an error some of them may be missing.
func (l *Log) Append(lines []byte) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if info, err := l.file.Stat(); err == nil && info.Size() > 0 && info.Size()+int64(len(lines)) > l.maxSize {
		if err := l.rotate(); err != nil {
			return err
		}
	}
	if l.torn { // after a crash or a full disk
		lines = append([]byte{'\n'}, lines...)
	}
	_, err := l.file.Write(lines)
	l.torn = err != nil
	return err
}

// AppendToDir adds whole lines to the history in a directory, for a process beside its daemon.
func AppendToDir(dir string, lines []byte) error {
	l := &Log{dir: dir}
	if err := l.open(); err != nil {
		return err
	}
	// a daemon that was killed may have left a torn line
	_, err := l.file.Write(append([]byte{'\n'}, lines...))
	return errors.Join(err, l.file.Close())
}

// rotate begins a new file. The present one replaces the old one.
func (l *Log) rotate() error {
	err := os.Rename(filepath.Join(l.dir, fileName), filepath.Join(l.dir, oldFileName))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("begin a new file for the history: %w", err)
	}
	old := l.file
	if err := l.open(); err != nil {
		l.file = old
		return err
	}
	return old.Close()
}
