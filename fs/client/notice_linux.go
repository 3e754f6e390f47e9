package client

// This file decides whether a lock asks for ioc.NoticeGrace. A daemon before version 0.9 must not
// be asked, because it takes that for a promise to stop. It would delay the next holder, a reload
// and its own next session by up to a session TTL.
//
// A reload can change the version at any time. Such a daemon is recognized by the alias option
// replace, which came with the notice, and which it rejects with EINVAL.

import (
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
)

// wantsNotice reports whether the next holder should wait for this one to hear of a loss. The end
// of a TTL is known in advance, and a persistent lock is meant to outlast a shutdown.
func wantsNotice(flags ioc.Flags, ttl time.Duration) bool {
	return ttl <= 0 && flags&persistenceFlags == 0
}

// graceOf returns the grace period to declare for a lock that was taken by ioctl, or 0 for none.
func graceOf(file string, flags ioc.Flags, ttl time.Duration) time.Duration {
	if !wantsNotice(flags, ttl) || daemonLacksNotice(file) {
		return 0
	}
	return ioc.NoticeGrace
}

// daemonLacksNotice reports whether the daemon that serves a file is known to be older than 0.9.
func daemonLacksNotice(file string) bool {
	probe := filepath.Join(filepath.Dir(file), ".lock@nl,replace")
	_, err := retryInterrupted(func() (any, error) { return nil, unix.Access(probe, unix.F_OK) })
	if !errors.Is(err, unix.ENOENT) {
		return errors.Is(err, unix.EINVAL)
	}

	// The posix view has no aliases.
	var major, minor int
	_, err = fmt.Sscanf(daemonVersions.versionOf(file), "%d.%d", &major, &minor)
	return err == nil && major == 0 && minor < 9
}

// versionReuseTime limits how often a daemon's status is read, which costs much more than a lock.
const versionReuseTime = time.Second

var daemonVersions = versionCache{byDevice: map[uint64]versionReading{}}

// A versionCache has recent readings of the daemons' versions.
type versionCache struct {
	mu       sync.Mutex
	byDevice map[uint64]versionReading
}

type versionReading struct {
	version string
	readAt  time.Time
}

// versionOf returns the version of the daemon that serves a file, or "" if .lockfs is out of reach.
func (c *versionCache) versionOf(file string) string {
	var st unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, file, unix.AT_STATX_DONT_SYNC, 0, &st) != nil {
		return ""
	}
	device := unix.Mkdev(st.Dev_major, st.Dev_minor)

	c.mu.Lock()
	reading := c.byDevice[device]
	c.mu.Unlock()
	if time.Since(reading.readAt) < versionReuseTime {
		return reading.version
	}

	reading = versionReading{readAt: time.Now()}
	if target, err := filepath.EvalSymlinks(file); err == nil {
		reading.version, _ = readStatusField(filepath.Dir(target), "version")
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.byDevice[device] = reading
	return reading.version
}
