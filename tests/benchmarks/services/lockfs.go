package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// nodeCount is the number of nodes that each replicated service has when it runs the workloads.
const nodeCount = 3

// lockfsService describes a lockfs cluster with the given topology and one mount per daemon. The
// voters come first in the service's lists of servers and addresses.
func lockfsService(binary string, t topology) *service {
	s := &service{Name: "lockfs", What: "three daemons, three mounts", Kind: ownService}
	var mounts []string
	ready := func(p *server) error {
		return waitForAnswer(p, func() error {
			log, err := os.ReadFile(p.logPath)
			if err != nil {
				return err
			}
			if !slices.Contains(strings.Split(string(log), "\n"), "ready") {
				return errors.New("it is not ready")
			}
			return nil
		})
	}

	s.start = func(s *service, dir string) error {
		// An immutable directory could not be cleaned up. Earlier releases would refuse the flag.
		if err := os.Setenv("LOCKFS_PROTECT_MOUNT_POINT", "false"); err != nil {
			return err
		}

		hosts := t.voters + t.relayed
		ports, err := reservePorts(2 * hosts)
		if err != nil {
			return err
		}

		for i := range hosts {
			name := fmt.Sprintf("host%d", i+1)
			mount := filepath.Join(dir, name)
			if err := os.Mkdir(mount, 0o755); err != nil {
				return err
			}
			exposed, err := t.expose(ports[i])
			if err != nil {
				return err
			}
			args := []string{binary, "mount", "--data-dir", filepath.Join(dir, name+".data"), "--name", name,
				"--voters", fmt.Sprint(t.voters), "--spares", "0", "--bind", loopbackAddress(ports[i]),
				"--advertise", loopbackAddress(exposed), "--gossip", loopbackAddress(ports[hosts+i])}
			if i > 0 {
				args = append(args, "--join", loopbackAddress(ports[hosts]))
			}
			mounts = append(mounts, mount)
			p, err := startServer(dir, name, syscall.SIGTERM, append(args, mount)...)
			if err != nil {
				return err
			}
			s.servers = append(s.servers, p)
			if err := ready(p); err != nil {
				return err
			}
			if i == t.voters-1 {
				if err := waitForAnswer(p, func() error { return checkVoters(mounts[0], t.voters) }); err != nil {
					return err
				}
			}
		}

		if _, err := runCommand("mkdir", filepath.Join(mounts[0], "bench")); err != nil {
			return err
		}
		for i, mount := range mounts {
			place := filepath.Join(mount, "bench")
			if err := waitForAnswer(s.servers[i], func() error { _, err := runCommand("stat", place); return err }); err != nil {
				return err
			}
			s.addresses = append(s.addresses, "open:"+place)
		}
		return nil
	}

	var dead *server
	s.findLeader = func(s *service) (func() error, []string, error) {
		for i, mount := range mounts {
			status, err := runCommand("cat", filepath.Join(mount, ".lockfs/status"))
			if err != nil {
				return nil, nil, err
			}
			if !slices.Contains(strings.Split(status, "\n"), "role=leader") {
				continue
			}
			dead = s.servers[i]
			return dead.kill, slices.Delete(slices.Clone(s.addresses), i, i+1), nil
		}
		return nil, nil, errors.New("lockfs: no host says that it leads")
	}

	s.restartLeader = func(s *service) error {
		i := slices.Index(s.servers, dead)
		if err := unix.Unmount(mounts[i], unix.MNT_DETACH); err != nil {
			return err
		}
		if err := os.Truncate(dead.logPath, 0); err != nil {
			return err
		}
		if err := dead.start(syscall.SIGTERM); err != nil {
			return err
		}
		if err := ready(dead); err != nil {
			return err
		}
		place := filepath.Join(mounts[i], "bench")
		return waitForAnswer(dead, func() error { _, err := runCommand("stat", place); return err })
	}

	s.cleanUp = func(*service) {
		for _, mount := range mounts {
			for unix.Unmount(mount, unix.MNT_DETACH) == nil {
				time.Sleep(time.Millisecond)
			}
		}
	}
	return s
}

// checkVoters returns an error unless the cluster has exactly count voters.
func checkVoters(mount string, count int) error {
	voters, err := runCommand("sh", "-c", `cat "$1"/.lockfs/hosts/* | grep -cE '^role=(leader|voter)$'`, "sh", mount)
	if err == nil && strings.TrimSpace(voters) != fmt.Sprint(count) {
		err = fmt.Errorf("%s hosts vote", strings.TrimSpace(voters))
	}
	return err
}
