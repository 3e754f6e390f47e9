package daemon

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/lockfs/lockfs/cluster"
	"github.com/lockfs/lockfs/cmd/internal/output"
)

// A leaveRequest is a command to leave the cluster, on its way to the goroutine of serve.
type leaveRequest struct {
	done chan struct{} // closed when the command has ended
	err  error         // the result; read it after done is closed
}

// requestLeave hands the command to serve and waits for its result. It refuses a command that is
// bound to fail.
func (d *daemon) requestLeave(ctx context.Context) error {
	isOtherPermanent := func(h cluster.HostStatus) bool { return h.ID != d.node.Identity().Host && !h.Transient }
	if !slices.ContainsFunc(d.node.Hosts(), isOtherPermanent) {
		return fmt.Errorf("this is the only host in its cluster that is not transient, so the state would be lost; "+
			"add a permanent host first, or stop the daemon and delete %s if it is no longer needed",
			d.o.DataDir)
	}
	if err := d.node.CheckMajority(); err != nil {
		return err
	}
	if err := d.node.CheckLeave(); err != nil {
		return fmt.Errorf("%w; first start the hosts that are down, or remove them with lockfs leave NAME", err)
	}
	l := &leaveRequest{done: make(chan struct{})}
	select {
	case d.leaveRequests <- l:
	case <-ctx.Done():
		return errors.New("the daemon is already shutting down")
	}
	select {
	case <-l.done:
		return trimPrefix(l.err)
	case <-ctx.Done():
		return errors.New("the command has not finished; see the daemon's log for the result")
	}
}

// leaveTimeout limits the time in which the other hosts must remove this host.
const leaveTimeout = 30 * time.Second

// leaveCluster removes this host from its cluster: processes may release their locks until hurry is
// closed, then the session ends and the membership. The mounts stay until the command has read its
// answer.
func (d *daemon) leaveCluster(l *leaveRequest, hurry <-chan struct{}) error {
	d.drain(hurry)
	if _, err := d.freeSlots(context.Background(), d.host.Name()); err != nil {
		d.log.Warn("this host may still have a slot; run lockfs leave with its name on another host", "err", err)
	}
	err := d.host.Close()
	if err == nil {
		ctx, cancel := context.WithTimeout(context.Background(), leaveTimeout)
		defer cancel()
		err = d.node.Leave(ctx)
	}
	if err != nil {
		err = fmt.Errorf("this host could not leave and is still a member; start it again: %w", trimPrefix(err))
	} else {
		d.log.Info("this host left its cluster", "cluster", d.node.Identity().Cluster)
	}
	l.err = err
	close(l.done)
	d.awaitCommands()
	d.unmount()
	return err
}

// removeHost removes another host from the cluster and frees its slots. It also frees those of a
// host that was removed before. The answer has a line for each slot.
func (d *daemon) removeHost(ctx context.Context, name string, force bool) (answer string, err error) {
	if name == d.node.Name() {
		return "", errors.New("this is the host itself; run lockfs leave without a name")
	}
	removal := d.node.RemoveHost(ctx, name, force)
	if removal == nil {
		d.log.Info("removed a host from the cluster by command", "host", name, "force", force)
	} else if !errors.Is(removal, cluster.ErrUnknownHost) {
		return "", trimPrefix(removal)
	}
	paths, err := d.freeSlots(ctx, name)
	switch {
	case err != nil:
		return "", fmt.Errorf("%s is not a host of the cluster, but it may still have a slot: %w; run this command again", name, trimPrefix(err))
	case len(paths) == 0:
		return "", trimPrefix(removal)
	}
	for _, path := range paths {
		answer += "freed the slot " + output.Printable(path) + "\n"
	}
	return answer, nil
}

// freeSlots frees and logs the slots that a host has left.
func (d *daemon) freeSlots(ctx context.Context, host string) (paths []string, err error) {
	paths, err = d.host.FreeSlots(ctx, host)
	for _, path := range paths {
		d.log.Info("freed the slot of a host that leaves the cluster", "host", host, "path", path)
	}
	return paths, err
}

// responseReadTimeout limits the time in which a command must read its answer before the mounts end.
const responseReadTimeout = 5 * time.Second

// unmount unmounts everything. It waits for programs that still read an answer from
// .lockfs/control.
func (d *daemon) unmount() {
	for _, m := range d.mounts {
		if err := m.Unmount(); err != nil {
			d.log.Warn("cannot unmount", "err", err)
		}
	}
	select {
	case err := <-d.watchMounts():
		d.log.Debug("the mounts have ended", "err", err)
	case <-time.After(responseReadTimeout):
	}
}
