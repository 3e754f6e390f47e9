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
//	leave                  remove this host from its cluster, and shut down the daemon
//	remove NAME [force]    remove a dead host from the cluster; the response lists the slots
//	                       that were freed
//	upgrade [now]          report the cluster's format level as JSON; with now, first raise it
//	                       if all hosts support the next level
//	drain begin|status|end see runDrainCommand
func (d *daemon) runControlCommand(ctx context.Context, line string) (string, error) {
	words := strings.Fields(line)
	if len(words) == 2 && words[0] == "drain" { // it needs no log, and so works throughout a reload
		return d.runDrainCommand(words[1])
	}
	if !d.hasLog() {
		return "", errNotOpen
	}
	switch {
	case len(words) == 1 && words[0] == "leave":
		return "", d.requestLeave(ctx)
	case len(words) == 2 && words[0] == "remove", len(words) == 3 && words[0] == "remove" && words[2] == "force":
		return d.removeHost(ctx, words[1], len(words) == 3)
	case len(words) == 1 && words[0] == "upgrade", len(words) == 2 && words[0] == "upgrade" && words[1] == "now":
		return d.upgrade(ctx, len(words) == 2)
	}
	return "", fmt.Errorf("no such command; the commands are: leave, remove NAME [force], upgrade [now], drain begin|status|end")
}

// upgrade returns the cluster's format level as JSON. If now is true, it first raises the level.
func (d *daemon) upgrade(ctx context.Context, now bool) (string, error) {
	if now {
		if err := d.node.Upgrade(ctx); err != nil {
			return "", err
		}
	}
	answer, err := json.Marshal(d.node.QueryFormatLevel(ctx))
	return string(answer), err
}

// trimPrefix removes the "lockfs: " prefix from an error's text. The result does not wrap err.
func trimPrefix(err error) error {
	if err == nil {
		return nil
	}
	return errors.New(strings.TrimPrefix(err.Error(), "lockfs: "))
}
