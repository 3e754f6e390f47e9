package cli

import (
	"errors"
	"slices"
	"strings"
	"syscall"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
)

// explainFullDisk adds advice to an ENOSPC or ENOLCK error, naming the host whose disk is full. The
// kernel passes on only the errno, so the host has to be looked up in the daemon's status.
func explainFullDisk(err error) {
	e, is := errors.AsType[*exit.Error](err)
	if !is || e.What != "" {
		return
	}
	if !errors.Is(err, syscall.ENOSPC) && !errors.Is(err, syscall.ENOLCK) {
		return
	}

	path := e.Path
	if strings.HasPrefix(path, "FD ") {
		path = "" // a descriptor has no path, so use the default mount
	}
	m, _, err := control.Find(e.Op, path)
	if err != nil {
		return
	}

	status, _ := m.Status(e.Op) // on failure, keep the generic message
	full := strings.Split(status.Get("disk-full"), ", ")
	switch host, leader := status.Get("host"), status.Get("leader"); {
	case host != "" && slices.Contains(full, host):
		e.Do = "the disk of this host, " + host + ", is full"
	case leader != "" && slices.Contains(full, leader):
		e.Do = "the disk of the leader, " + leader + ", is full"
	}
}
