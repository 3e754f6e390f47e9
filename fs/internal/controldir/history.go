package controldir

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/duration"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/fs/mountinfo"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/history"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/state"
)

// historyFile is .lockfs/history, which serves queries about past lock events. A query consists of
// an absolute or relative start time, followed by a path:
//
//	exec 9<>/locks/.lockfs/history; echo "2h /db/orders" >&9; cat <&9
//
// Special characters in the path are escaped as in notices.
//
// The response is `ok` followed by the notices of all hosts, merged in timestamp order. Each
// timestamp comes from the clock of the host that recorded the notice. If part of the history is
// missing, a line starting with # says why. Today's permissions decide which lines a user
// sees, and the query's path counts as named; see permission.Visibility.
type historyFile struct{}

func (historyFile) attr(_ *FS, _ *lockd.Call, a *fuse.Attr) bool {
	a.Mode = syscall.S_IFREG | 0o666
	return true
}

func (historyFile) checkOpen(*lockd.Call, uint32) syscall.Errno { return 0 }

func (historyFile) open(f *FS, c *lockd.Call, flags uint32) (virtualfile.File, syscall.Errno) {
	return f.newHistoryStream(flags&syscall.O_NONBLOCK == 0, f.options.Permissions.VisibilityOf(c).User), 0
}

func (f *FS) newHistoryStream(block bool, reader permission.User) *CommandStream {
	return &CommandStream{fs: f, isBlocking: block, reader: &reader, run: func(_ context.Context, line string) (string, error) {
		return f.queryHistory(line, permission.Visibility{Host: f.host, User: reader})
	}}
}

// queryHistory runs a query against the lock history of all hosts. It returns the matching events
// that the querying user is allowed to see, one per line.
func (f *FS) queryHistory(line string, reader permission.Visibility) (string, error) {
	since, resource, _ := strings.Cut(line, " ")
	q := history.Query{Path: strings.TrimSuffix(resource, "/")}
	var err error
	if ago, ok := duration.ParseAge(since); ok {
		q.Since = time.Now().Add(-ago)
	} else {
		q.Since, err = time.Parse(time.RFC3339, since)
	}
	if err != nil {
		return "", fmt.Errorf("expected a time as in 2026-01-31T03:00:00Z or 2h, then a path, and not %q", line)
	}
	if resource != "" && resource[0] != '/' {
		return "", errors.New("the path must begin with a slash, which is the root of the mount")
	}
	var lines [][]byte

	var remarks strings.Builder
	asked, _ := mountinfo.UnescapeStrictly(q.Path)
	_, isHidden := reader.Resolve(asked)
	for _, a := range f.host.History(q) {
		// Do not reveal how much activity there is under a path that the reader cannot see.
		a.IsTruncated = a.IsTruncated && !isHidden
		lines = append(lines, bytes.SplitAfter(a.Lines, []byte{'\n'})...)
		remarks.WriteString(missingHistory(&a, q.Since))
	}

	slices.SortStableFunc(lines, bytes.Compare) // each line starts with its timestamp
	var text strings.Builder
	for _, line := range lines {
		if line, parent := history.CutParent(line); canSeeLine(reader, asked, line, parent) {
			text.Write(line)
		}
	}
	return text.String() + remarks.String(), nil
}

// missingHistory returns a comment line that explains any gap in one host's history, or "" if that
// history is complete.
func missingHistory(a *lockd.HostHistory, since time.Time) string {
	host := notice.AppendEscaped([]byte("# "), a.Host)
	switch {
	case a.Err != nil:
		return fmt.Sprintf("%s does not answer\n", host)
	case a.IsTruncated:
		return fmt.Sprintf("%s has too much history for one response: specify a later time or a path\n", host)
	case a.Oldest.IsZero():
		return fmt.Sprintf("%s has no history\n", host)
	case a.Oldest.After(since):
		return fmt.Sprintf("%s has no history before %s\n", host, a.Oldest.UTC().Format(time.RFC3339))
	}
	return ""
}

// canSeeLine reports whether a user who has asked about the path named may see a history line. For
// parent, see history.CutParent.
func canSeeLine(v permission.Visibility, named string, line []byte, parent uint64) bool {
	if v.User.UID == 0 {
		return true
	}
	_, word, hasPath := strings.Cut(string(line), " path=")
	if !hasPath {
		// A line with a mode but no path describes a lock on a deleted file, so hide it.
		return !bytes.Contains(line, []byte(" mode="))
	}
	word, _, _ = strings.Cut(strings.TrimSpace(word), " ")
	resource, ok := mountinfo.UnescapeStrictly(word)
	return ok && v.CanSeeHistory(named, permission.PastLock{Path: resource, Parent: cmp.Or(parent, state.Root)})
}
