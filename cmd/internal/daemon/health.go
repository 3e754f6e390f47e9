package daemon

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/lockfs/lockfs/cluster"
	"github.com/lockfs/lockfs/lockd/state"
)

// This file implements the health and readiness checks for --http. Anyone who can connect can read
// the errors, so they must not contain paths.

// maxMountStall is how long a mount may be unresponsive (see lockd.Host.StalledFor) before the
// daemon counts as unhealthy.
const maxMountStall = 5 * time.Second

// Healthy returns nil as long as the mounts respond and the cluster node has not failed. A daemon
// that is waiting for its cluster is healthy.
func (d *daemon) Healthy() error {
	a := d.webSources.Load()
	if a == nil {
		return nil
	}
	if a.Node.Err() != nil {
		return errors.New("this host cannot continue its copy of the log; see the daemon's log")
	}
	if silent := a.Host.StalledFor(); silent > maxMountStall {
		return fmt.Errorf("a mount has not answered for %v", silent.Round(time.Second))
	}
	return nil
}

// Ready returns nil if this host can grant locks, and otherwise an error that says why not.
func (d *daemon) Ready() error {
	a := d.webSources.Load()
	if err := d.Healthy(); err != nil {
		return err
	}
	if a == nil {
		return errors.New("starting")
	}
	if text := a.Node.WrongCluster(); text != "" {
		return errors.New(wrongClusterPrefix + text)
	}
	if a.Node.IsQuarantined() {
		return cluster.ErrQuarantined
	}

	missing := ""
	if c := a.Node.Contact(); len(c.Missing) > 0 {
		missing = "; missing: " + c.String()
	}
	s := a.Host.Status()
	isCutOff := s.Session == 0 || s.Jeopardy || s.Leader == ""
	switch {
	case s.Draining:
		return errors.New("draining")
	case isCutOff && d.addressProblem() != "":
		return errors.New(d.addressProblem())
	case s.Session == 0 && d.node.IsReady() && a.Host.View().Level() < state.OldestServedLevel:
		return errors.New("the cluster's format level is too low; see lockfs upgrade")
	case s.Session == 0:
		return errors.New("no session: the cluster does not answer, or this host has not joined it yet" + missing)
	case s.Jeopardy:
		return errors.New("in jeopardy: the session was not renewed for half of its TTL" + missing)
	case s.Leader == "":
		return errors.New("the cluster has no leader" + missing)
	case !a.mounted:
		return errors.New("mounting")
	}

	for _, m := range a.Mounts {
		select {
		case <-m.Done():
			return fmt.Errorf("a mount with the %v view is gone", m.FS().MountView())
		default:
		}
	}
	return nil
}

// Warning describes problems that do not affect readiness, or returns "" if there are none.
func (d *daemon) Warning() string {
	a := d.webSources.Load()
	if a == nil {
		return ""
	}

	var warnings []string
	if !a.Host.Status().DrainStart.IsZero() {
		warnings = append(warnings, "this host is draining, and refuses newcomers until a restart or lockfs drain --end")
	}
	if full := a.Node.FullDisks(); len(full) > 0 {
		warnings = append(warnings, "new files and larger values may be refused: the disk is full on "+strings.Join(full, ", "))
	}
	for _, text := range []string{a.Node.JoinError(), d.addressProblem()} {
		if text != "" {
			warnings = append(warnings, text)
		}
	}
	return strings.Join(warnings, "; ")
}
