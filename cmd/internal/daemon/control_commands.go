package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
)

// runControlCommand executes a command that was written to .lockfs/control:
//
//	leave                  this host leaves its cluster, and the daemon ends
//	remove NAME [force]    remove a dead host from the cluster; the answer names each slot
//	                       that this has freed
//	upgrade [now]          show the format level of the cluster as JSON; with now, raise it
//	                       first if all hosts read the next one
func (d *daemon) runControlCommand(ctx context.Context, line string) (string, error) {
	if !d.hasLog() {
		return "", errNotOpen
	}
	words := strings.Fields(line)
	switch {
	case len(words) == 1 && words[0] == "leave":
		return "", d.requestLeave(ctx)
	case len(words) == 2 && words[0] == "remove", len(words) == 3 && words[0] == "remove" && words[2] == "force":
		return d.removeHost(ctx, words[1], len(words) == 3)
	case len(words) == 1 && words[0] == "upgrade", len(words) == 2 && words[0] == "upgrade" && words[1] == "now":
		return d.upgrade(ctx, len(words) == 2)
	}
	return "", fmt.Errorf("no such command; the commands are: leave, remove NAME [force], upgrade [now]")
}

// upgrade returns the format level of the cluster as JSON. With now, it raises the level first.
func (d *daemon) upgrade(ctx context.Context, now bool) (string, error) {
	if now {
		if err := d.node.Upgrade(ctx); err != nil {
			return "", err
		}
	}
	answer, err := json.Marshal(d.node.QueryFormatLevel(ctx))
	return string(answer), err
}

// trimPrefix removes the prefix "lockfs: " of the project's own errors.
func trimPrefix(err error) error {
	if err == nil {
		return nil
	}
	return errors.New(strings.TrimPrefix(err.Error(), "lockfs: "))
}
