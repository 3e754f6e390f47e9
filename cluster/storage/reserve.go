package storage

import (
	"errors"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"
)

// reserve is a file that holds preallocated disk space. When the disk fills up, the file shrinks so
// that the log can still create a few segments. Commands that grow the state are refused on a full
// disk, but session renewals and lock releases must keep working, and they need these segments.
type reserve struct {
	path string
	size int64

	mu        sync.Mutex
	allocated int64
}

// reserveSegments is the amount of space, in log segments, that is set aside to keep sessions alive
// on a full disk. With 4 MiB segments and one 64-byte renewal per second, that space lasts a day
// and a half.
const reserveSegments = 2

func newReserve(dir string, segment int64) *reserve {
	r := &reserve{path: filepath.Join(dir, reserveName), size: reserveSegments * segment}
	if fi, err := os.Stat(r.path); err == nil {
		r.allocated = min(fi.Size(), r.size)
	}
	return r
}

// release frees n bytes of the reserve, or whatever is left of it. It reports whether it freed
// anything.
func (r *reserve) release(n int64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.allocated == 0 {
		return false
	}
	r.allocated = max(0, r.allocated-n)
	if err := os.Truncate(r.path, r.allocated); err != nil {
		return false
	}
	return true
}

// refill grows the reserve back to its full size.
func (r *reserve) refill() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.allocated == r.size {
		return nil
	}
	h, err := os.OpenFile(r.path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	if err = allocate(h, r.size); err != nil {
		err = errors.Join(err, h.Truncate(r.allocated))
	} else {
		r.allocated = r.size
	}
	return errors.Join(err, h.Close())
}

// missing returns the number of bytes that refill would allocate.
func (r *reserve) missing() int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.size - r.allocated
}

// isFull reports whether an error means that the disk is full or the user's quota is exhausted.
func isFull(err error) bool { return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) }

// freeSpace returns the free space, in bytes, on the file system that contains dir. It excludes the
// space reserved for root, even when running as root.
func freeSpace(dir string) (int64, error) {
	var s unix.Statfs_t
	if err := unix.Statfs(dir, &s); err != nil {
		return 0, err
	}
	return int64(s.Bavail) * s.Bsize, nil
}

// allocate extends a file to size, preallocating its blocks if the file system supports that.
func allocate(h *os.File, size int64) error {
	for {
		err := unix.Fallocate(int(h.Fd()), 0, 0, size)
		switch {
		case errors.Is(err, unix.EINTR):
		case errors.Is(err, unix.EOPNOTSUPP):
			return h.Truncate(size)
		default:
			return err
		}
	}
}
