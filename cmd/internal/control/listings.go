package control

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/lockd/state"
)

// Status reads .lockfs/status.
func (m Mount) Status(op string) (Fields, error) {
	text, err := os.ReadFile(m.ControlPath("status"))
	if err != nil {
		return nil, exit.Of(op, m.Point, err)
	}
	return ParseLines(string(text)), nil
}

// IsDir reports whether a tree path is a directory. It returns an error if the path does not exist
// or is not visible to the caller.
func (m Mount) IsDir(path string) (bool, error) {
	st, err := statLongPath(m.PathInMount(path))
	// The mount view may hide a directory in the path, such as one named .lock. The listings hide
	// nothing, so ask them instead.
	if errors.Is(err, unix.ENOTDIR) {
		if _, hidden := statLongPath(m.listingDir("held", path)); hidden == nil {
			_, noLockFile := statLongPath(m.listingDir("held", path+"/"+state.LockName))
			return noLockFile == nil, nil
		}
	}
	return st.Mode&unix.S_IFMT == unix.S_IFDIR, err
}

// Hosts reads .lockfs/hosts: the fields of each host of the cluster, sorted by name.
func (m Mount) Hosts(op string) ([]Fields, error) {
	list, err := os.ReadDir(m.ControlPath("hosts"))
	if err != nil {
		return nil, exit.Of(op, m.Point, err)
	}
	hosts := []Fields{} // not nil, so that it encodes as [] in JSON
	for _, e := range list {
		text, err := os.ReadFile(filepath.Join(m.ControlPath("hosts"), e.Name()))
		if errors.Is(err, os.ErrNotExist) {
			continue // the host was removed in the meantime
		}
		if err != nil {
			return nil, exit.Of(op, m.Point, err)
		}
		hosts = append(hosts, ParseLines(string(text)))
	}
	return hosts, nil
}

// Held returns the held locks at or below a tree path, sorted by path. The root's path is "".
func (m Mount) Held(path string) ([]Lock, error) { return m.readListing("held", path, true) }

// Waiting returns the waiting requests at or below a tree path, sorted by path and then by queue
// position.
func (m Mount) Waiting(path string) ([]Lock, error) { return m.readListing("waiting", path, true) }

// HeldAt returns the held locks at path only, not below it.
func (m Mount) HeldAt(path string) ([]Lock, error) { return m.readListing("held", path, false) }

// WaitingAt returns the waiting requests at path only, not below it.
func (m Mount) WaitingAt(path string) ([]Lock, error) { return m.readListing("waiting", path, false) }

// RequestOf finds a waiting request for path, given the requester's PID. The PID may be on any
// host; the first match is returned. RequestOf does not read the details of other requests.
func (m Mount) RequestOf(path string, pid int) (Lock, bool) {
	dir, err := m.openListing("waiting", path)
	if err != nil {
		return Lock{}, false
	}
	defer dir.file.Close()
	entries, _ := dir.file.ReadDir(-1) // on error, the request is not found
	for _, e := range entries {
		if l, ok := parseEntry(e.Name()); ok && l.PID == pid && !e.IsDir() {
			return dir.readEntry(e.Name())
		}
	}
	return Lock{}, false
}

// readListing reads .lockfs/held or .lockfs/waiting. A path without locks yields an empty list, not
// an error.
func (m Mount) readListing(list, path string, below bool) ([]Lock, error) {
	locks := []Lock{} // not nil, so that it encodes as [] in JSON
	dir, err := m.openListing(list, path)
	if err == nil {
		defer dir.file.Close()
		locks, err = dir.appendLocks(locks, below)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // a missing directory has no locks
		return nil, err
	}
	slices.SortStableFunc(locks, func(a, b Lock) int {
		return cmp.Or(strings.Compare(a.Path, b.Path), cmp.Compare(a.QueuePosition, b.QueuePosition), a.Since.Compare(b.Since))
	})
	return locks, nil
}

// MergeQueues merges held locks and waiting requests, so that each resource's requests follow its
// holders. Both lists must be sorted by path.
func MergeQueues(held, waiting []Lock) []Lock {
	if len(waiting) == 0 {
		return held
	}
	all := slices.Concat(held, waiting)
	slices.SortStableFunc(all, func(a, b Lock) int {
		return cmp.Or(strings.Compare(a.Path, b.Path), cmp.Compare(a.QueuePosition, b.QueuePosition))
	})
	return all
}

// ParseTime parses a time from a listing, which is either RFC 3339 or fractional Unix seconds. It
// returns the zero time for anything else.
func ParseTime(s string) time.Time {
	if t, err := time.Parse(time.RFC3339Nano, s); err == nil {
		return t
	}
	if sec, err := strconv.ParseFloat(s, 64); err == nil {
		return time.Unix(0, int64(sec*1e9))
	}
	return time.Time{}
}
