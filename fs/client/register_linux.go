package client

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/lockfile"
)

// A mountedMember writes a member's requests to DIR/.lock@nl,member=ID/NAME. It implements
// registeredMember.
type mountedMember struct {
	dir   *keyDirectory
	file  string
	alias string
	value []byte
	fd    int // -1 unless the alias is open
}

var memberErrors = map[unix.Errno]error{
	unix.EIO: ErrDisconnected, unix.ENOTCONN: ErrDisconnected, unix.ECONNABORTED: ErrDisconnected,
	unix.EBUSY: errNameTaken, unix.EEXIST: errStoredValue, unix.EACCES: keyErrors[unix.EACCES],
}

func (d *keyDirectory) newMember(name string, value []byte) registeredMember {
	alias := fmt.Sprintf("%s/%s@nl,member=%d/%s", d.path, directoryName, 1+rand.Uint64N(1<<62), name)
	return &mountedMember{dir: d, file: filepath.Join(d.path, name), alias: alias, value: value, fd: -1}
}

func (m *mountedMember) renew(isHealthy bool, ttl time.Duration) error {
	request := "up"
	if !isHealthy {
		request = "failing"
	} else if ttl > 0 {
		request = fmt.Sprintf("up ttl=%dns", ttl)
	}

	err := m.open()
	if err == nil {
		err = m.write(fmt.Appendf(nil, "%s data=%s", request, m.value))
		if isMissing(err) || errors.Is(err, unix.ENOTCONN) || errors.Is(err, unix.ECONNABORTED) {
			m.close() // the directory or the daemon is gone
		}
		err = explainRefusal(err, m.file, memberErrors)
	}
	deadMounts.noteFailure(m.file, err)
	return err
}

func (m *mountedMember) open() error {
	if m.fd >= 0 {
		return nil
	}
	var err error
	if m.dir.isPrepared.Load() {
		if m.fd, err = lockfile.OpenExisting(m.alias, unix.O_WRONLY); err == nil {
			return nil
		}
	}

	if err := m.dir.prepare(); err != nil {
		return m.dir.explain(err)
	}
	m.fd, err = lockfile.OpenExisting(m.alias, unix.O_WRONLY)
	if errors.Is(err, unix.EINVAL) {
		return ErrOldDaemon
	}
	return explainRefusal(withoutPath(err), m.file, memberErrors)
}

func (m *mountedMember) write(request []byte) error {
	_, err := retryInterrupted(func() (int, error) { return unix.Write(m.fd, request) })
	return err
}

func (m *mountedMember) leave() {
	if m.fd >= 0 {
		_ = m.write([]byte("leave")) // the close has the same effect, but does not wait for it
		m.close()
	}
}

func (m *mountedMember) close() {
	unix.Close(m.fd)
	m.fd = -1
}
