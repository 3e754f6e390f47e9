package main

import (
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// withoutLockWorkloads returns a value for service.unsupported that skips all workloads in which
// open(2) takes a lock. Each workload is mapped to the given reason.
func withoutLockWorkloads(reason string) map[string]string {
	return map[string]string{"W2": reason, "W3": reason, "W4": reason, "W5": reason, "W6": reason, "W7": reason, "W8": reason,
		"W9": reason, "kept": reason}
}

// tmpfs describes a baseline service: flock(2) on a tmpfs, with neither FUSE nor a network.
func tmpfs() *service {
	const reason = "one kernel"
	s := &service{Name: "flock", What: "flock(2) on a tmpfs of this kernel", Kind: local, unsupported: map[string]string{"W5": reason}}
	var dir string
	s.start = func(s *service, _ string) (err error) {
		dir, err = os.MkdirTemp("/dev/shm", "lockfs-peers.")
		s.addresses = []string{"flock:" + dir}
		return err
	}
	s.cleanUp = func(*service) { _ = os.RemoveAll(dir) }
	return s
}

// loopback describes a baseline service: go-fuse's loopback file system. It handles the same system
// calls through FUSE as lockfs does, but open takes no lock.
func loopback(binary string) *service {
	s := &service{Name: "loopback", What: "go-fuse's loopback file system on a tmpfs: the same calls, open takes no lock", Kind: local,
		unsupported: withoutLockWorkloads("takes no lock")}
	var original, mount string
	s.start = func(s *service, dir string) (err error) {
		if original, err = os.MkdirTemp("/dev/shm", "lockfs-peers."); err != nil {
			return err
		}
		mount = filepath.Join(dir, "loopback")
		if err := os.Mkdir(mount, 0o755); err != nil {
			return err
		}
		p, err := startServer(dir, "loopback", syscall.SIGTERM, binary, mount, original)
		if err != nil {
			return err
		}
		s.servers = []*server{p}
		s.addresses = []string{"open:" + mount}
		return waitForAnswer(p, func() error { _, err := runCommand("mountpoint", "-q", mount); return err })
	}
	s.cleanUp = func(*service) {
		_ = unix.Unmount(mount, unix.MNT_DETACH) // the server may have done it
		_ = os.RemoveAll(original)
	}
	return s
}
