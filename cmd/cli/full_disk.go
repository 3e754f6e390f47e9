package cli

import (
	"errors"
	"slices"
	"strings"
	"syscall"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
)

// explainFullDisk makes an error name the host whose full disk has caused it. The kernel passes on
// only an errno, so the daemon's status must tell.
func explainFullDisk(err error) {
	e, is := errors.AsType[*exit.Error](err)
	if !is || e.What != "" || !errors.Is(err, syscall.ENOSPC) && !errors.Is(err, syscall.ENOLCK) {
		return
	}
	path := e.Path
	if strings.HasPrefix(path, "FD ") {
		path = "" // the only daemon
	}
	m, _, err := control.Find(e.Op, path)
	if err != nil {
		return
	}
	status, _ := m.Status(e.Op) // without it the usual message stays
	full := strings.Split(status.Get("disk-full"), ", ")
	switch host, leader := status.Get("host"), status.Get("leader"); {
	case host != "" && slices.Contains(full, host):
		e.Do = "the disk of this host, " + host + ", is full"
	case leader != "" && slices.Contains(full, leader):
		e.Do = "the disk of the leader, " + leader + ", is full"
	}
}
