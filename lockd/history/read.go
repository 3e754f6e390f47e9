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

// Query selects lines from a history.
type Query struct {
	Since time.Time
	// Path selects the history lines about one file or directory, including everything below it.
	// The path must be escaped as in notices. An empty path or "/" selects all lines.
	Path string
}

// Result is one host's response to a Query.
type Result struct {
	Lines  []byte
	Oldest time.Time // time of the oldest retained line, regardless of the query; zero if none
	// IsTruncated means that too many lines matched, so Lines has only the most recent ones.
	IsTruncated bool
}

// maxResultSize limits the size of Result.Lines, in bytes.
const maxResultSize = 2 << 20

// Read returns the lines that match q. The result starts with the "granted" line of each lock that
// was granted before q.Since and was still held at that time.
func (l *Log) Read(q Query) (a Result, err error) {
	var files []io.Reader
	l.mu.Lock() // a rotation between the two opens would lose lines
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

// reader filters history lines for one Query.
type reader struct {
	since []byte
	path  []byte // see pathWord
	// held tracks the locks that were granted before the query's start time and have not been
	// released. It maps each process and path to the history line that recorded the grant. It is
	// not updated once the reader has passed the start time.
	held         map[string][]byte
	first        []byte
	hasAddedHeld bool // the lines in held have been added to the result
	lines        []byte
	isTruncated  bool
}

// pathWord returns the text to search for in history lines: " path=" followed by the path. It
// returns nil if the query covers the whole tree.
func pathWord(path string) []byte {
	if path == "" || path == "/" {
		return nil
	}
	return []byte(" path=" + path)
}

// add processes the next line of the history.
func (r *reader) add(line []byte) {
	at, notice, ok := cutTime(line)
	if !ok {
		return // an incomplete line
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

// cutTime splits a history line into its timestamp and the notice that follows it.
func cutTime(line []byte) (at, notice []byte, ok bool) {
	at, notice, ok = bytes.Cut(line, []byte{' '})
	return at, notice, ok && len(at) == len(timeLayout) && at[len(at)-1] == 'Z'
}

// matches reports whether the query selects a notice, based on the notice's path. A notice without
// a path concerns the whole host, and always matches.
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

// noteHeld tracks which locks were already held at the query's start time. It is called for history
// lines from before that time.
func (r *reader) noteHeld(line, notice []byte) {
	kind, _, _ := bytes.Cut(notice, []byte{' '})
	holder := string(fieldValue(notice, " by=")) + string(fieldValue(notice, " path="))
	switch string(kind) {
	case "granted", "converted":
		r.held[holder] = slices.Clone(line)
	case "released", "lost", "killed":
		delete(r.held, holder)
	case "host-joined": // a restarted daemon holds no locks
		clear(r.held)
	}
}

// fieldValue returns the value of a field in a notice. The key must be given with its delimiters,
// as in " path=".
func fieldValue(notice []byte, key string) []byte {
	_, value, _ := bytes.Cut(notice, []byte(key))
	value, _, _ = bytes.Cut(value, []byte{' '})
	return value
}

// addHeldLocks adds to the result the "granted" line of each lock that was held at the query's
// start time. Only the first call has an effect.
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

// append adds a line to the result, dropping the oldest lines if it grows too large.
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
