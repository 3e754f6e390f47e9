// Package history records what happened to a host's locks. The history survives daemon restarts, in
// two human-readable files of bounded size. Each line is a timestamp followed by a notice in its
// usual text format:
//
//	2026-12-21T03:00:12.123456Z granted mode=EX by=host1:4711 comm=backup path=/db/orders token=1234 parent=7
//
// The last field is the inode number of the resource's directory, whose permissions determine who
// may see the line. It is omitted for the root directory, and in lines written before version 0.4.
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
	oldFileName = "history.old" // the previous file, after rotation

	// maxSize is the size limit, in bytes, of each of the two history files.
	maxSize = 16 << 20
)

// timeLayout is fixed-width RFC 3339 in UTC, so that timestamps can be compared as text.
const timeLayout = "2006-01-02T15:04:05.000000Z"

// AppendTime appends t in the format of the timestamp that starts each line.
func AppendTime(buf []byte, t time.Time) []byte { return t.UTC().AppendFormat(buf, timeLayout) }

const parentKey = " parent="

// AppendParent appends a line's last field: the inode number of the resource's directory.
func AppendParent(buf []byte, ino uint64) []byte {
	return strconv.AppendUint(append(buf, parentKey...), ino, 10)
}

// CutParent undoes [AppendParent] on a newline-terminated history line. It returns the line without
// its "parent=" field, and the directory's inode number from that field. The number is 0 if there
// is no such field.
func CutParent(line []byte) (rest []byte, ino uint64) {
	rest, number, found := bytes.Cut(line, []byte(parentKey))
	if !found {
		return line, 0
	}
	ino, _ = strconv.ParseUint(string(bytes.TrimSpace(number)), 10, 64)
	return append(rest[:len(rest):len(rest)], '\n'), ino
}

// Log is the history of one host. It is safe for concurrent use.
type Log struct {
	dir     string
	maxSize int64

	mu   sync.Mutex
	file *os.File
	torn bool // the last line may be incomplete
}

// Open opens the history in dir, creating it if necessary. During a reload, the previous daemon may
// still be appending to it.
func Open(dir string) (*Log, error) {
	l := &Log{dir: dir, maxSize: maxSize, torn: true}
	return l, l.open()
}

func (l *Log) open() (err error) {
	l.file, err = os.OpenFile(filepath.Join(l.dir, fileName), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	return err
}

func (l *Log) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.file.Close()
}

// Append writes complete, newline-terminated lines. After an error, some of them may be missing.
func (l *Log) Append(lines []byte) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if info, err := l.file.Stat(); err == nil && info.Size() > 0 && info.Size()+int64(len(lines)) > l.maxSize {
		if err := l.rotate(); err != nil {
			return err
		}
	}
	if l.torn { // terminate a partial line left by a crash or a full disk
		lines = append([]byte{'\n'}, lines...)
	}
	_, err := l.file.Write(lines)
	l.torn = err != nil
	return err
}

// AppendToDir writes complete lines to the history in dir. It is for processes other than the
// daemon, such as the guard.
func AppendToDir(dir string, lines []byte) error {
	l := &Log{dir: dir}
	if err := l.open(); err != nil {
		return err
	}
	// Start with a newline, because a daemon that was killed may have left a partial line.
	_, err := l.file.Write(append([]byte{'\n'}, lines...))
	return errors.Join(err, l.file.Close())
}

// rotate renames the current file to oldFileName, replacing any file of that name, and starts a new
// file.
func (l *Log) rotate() error {
	err := os.Rename(filepath.Join(l.dir, fileName), filepath.Join(l.dir, oldFileName))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("rotate the history file: %w", err)
	}
	old := l.file
	if err := l.open(); err != nil {
		l.file = old
		return err
	}
	return old.Close()
}
