package history

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// Query chooses lines of a history.
type Query struct {
	Since time.Time
	// escaped as in notices; the lines of this path and of all below it. "/" and "": all
	Path string
}

// Result is what one host knows.
type Result struct {
	Lines  []byte
	Oldest time.Time // of the oldest line that is left, whatever the query; zero: there is none
	// there were more lines than an answer has room for, and only the last ones are here
	IsTruncated bool
}

// maxResultSize limits the lines of an Answer.
const maxResultSize = 2 << 20

// Read returns the lines that a query chooses. Before those since its time come the grants of the
// locks that were held then.
func (l *Log) Read(q Query) (a Result, err error) {
	var files []io.Reader
	l.mu.Lock() // so that no line is missing because its file is renamed meanwhile
	for _, file := range []string{oldFileName, fileName} {
		f, openErr := os.Open(filepath.Join(l.dir, file))
		if openErr != nil {
			if !errors.Is(openErr, os.ErrNotExist) {
				err = openErr
			}
			continue
		}
		defer f.Close()
		files = append(files, f)
	}
	l.mu.Unlock()
	if err != nil {
		return a, err
	}
	r := reader{since: AppendTime(nil, q.Since), path: pathWord(q.Path), held: make(map[string][]byte)}
	in := bufio.NewScanner(io.MultiReader(files...))
	for in.Scan() {
		r.add(in.Bytes())
	}
	r.addHeldLocks()
	r.trim()
	a.Lines, a.IsTruncated = r.lines, r.isTruncated
	a.Oldest, _ = time.Parse(timeLayout, string(r.first)) // zero if there is no line
	return a, in.Err()
}

// reader chooses lines.
type reader struct {
	since []byte
	path  []byte // see pathWord
	// before since: the grant of each lock that is held, by path and process
	held         map[string][]byte
	first        []byte
	hasAddedHeld bool // since has passed
	lines        []byte
	isTruncated  bool
}

// pathWord returns what precedes a path in a line, and the path. It returns nil for the path of the
// whole tree.
func pathWord(path string) []byte {
	if path == "" || path == "/" {
		return nil
	}
	return []byte(" path=" + path)
}

// add reads a line.
func (r *reader) add(line []byte) {
	at, notice, ok := cutTime(line)
	if !ok {
		return // torn
	}
	if r.first == nil {
		r.first = slices.Clone(at)
	}
	if !r.matches(notice) {
		return
	}
	if bytes.Compare(at, r.since) < 0 {
		r.noteHeld(line, notice)
		return
	}
	r.addHeldLocks()
	r.append(line)
}

// cutTime splits a line into its time and its notice.
func cutTime(line []byte) (at, notice []byte, ok bool) {
	at, notice, ok = bytes.Cut(line, []byte{' '})
	return at, notice, ok && len(at) == len(timeLayout) && at[len(at)-1] == 'Z'
}

// matches reports whether a notice is about the path of the query, or about the host.
func (r *reader) matches(notice []byte) bool {
	if r.path == nil {
		return true
	}
	i := bytes.Index(notice, r.path)
	if i < 0 {
		return !bytes.Contains(notice, []byte(" path="))
	}
	rest := notice[i+len(r.path):]
	return len(rest) == 0 || rest[0] == ' ' || rest[0] == '/'
}

// noteHeld notes what a notice says about the locks that are held.
func (r *reader) noteHeld(line, notice []byte) {
	kind, _, _ := bytes.Cut(notice, []byte{' '})
	holder := string(fieldValue(notice, " by=")) + string(fieldValue(notice, " path="))
	switch string(kind) {
	case "granted", "converted":
		r.held[holder] = slices.Clone(line)
	case "released", "lost", "killed":
		delete(r.held, holder)
	case "host-joined": // a new run of the daemon has none of the locks
		clear(r.held)
	}
}

// fieldValue returns the value of a word in a notice.
func fieldValue(notice []byte, key string) []byte {
	_, value, _ := bytes.Cut(notice, []byte(key))
	value, _, _ = bytes.Cut(value, []byte{' '})
	return value
}

// addHeldLocks adds the locks that were held at the time of the query, once.
func (r *reader) addHeldLocks() {
	if r.hasAddedHeld {
		return
	}
	r.hasAddedHeld = true
	held := make([][]byte, 0, len(r.held))
	for _, line := range r.held {
		held = append(held, line)
	}
	slices.SortFunc(held, bytes.Compare)
	for _, line := range held {
		r.append(line)
	}
}

// append adds a line to the answer. If there are too many it drops the oldest ones.
func (r *reader) append(line []byte) {
	r.lines = append(append(r.lines, line...), '\n')
	if len(r.lines) > 2*maxResultSize {
		r.trim()
	}
}

func (r *reader) trim() {
	if len(r.lines) <= maxResultSize {
		return
	}
	rest := r.lines[len(r.lines)-maxResultSize:]
	r.lines, r.isTruncated = append(r.lines[:0], rest[bytes.IndexByte(rest, '\n')+1:]...), true
}
